/* SPDX-License-Identifier: MIT */
/* Classify this host's network interfaces: which lead to other hosts, and which to its own
 * containers and virtual machines, whose connections the gate must limit too.
 *
 * An "uplink" is an interface with a default route. A "container network" is a network without a
 * gateway on a `bridge` or `veth` interface that is no uplink. The routes come from /proc/net.
 *
 * The thread of firewall_upkeep.c reads all this again every few seconds, and only it uses
 * `host_networks` then. The main thread also reads `container_networks`, so those have a lock. */
#include <linux/ethtool.h>
#include <linux/sockios.h>
#include <net/if.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "conf/base/array.h"
#include "tools/adapters/gate/gate.h"

struct host_network {
    uint32_t device;
    int family;
    uint8_t address[sizeof(struct in6_addr)];
    unsigned bits; /* the length of the prefix */
};

struct network_list {
    struct host_network *network;
    size_t count, room;
};

struct host_networks host_networks;

/* On-link networks of `bridge` and `veth` interfaces that are no uplinks. */
static struct network_list container_networks;
static pthread_mutex_t container_networks_lock = PTHREAD_MUTEX_INITIALIZER;

static bool interface_has_driver(int fd, const char *name, const char *driver) {
    struct ethtool_drvinfo info = {.cmd = ETHTOOL_GDRVINFO};
    struct ifreq request = {.ifr_data = (void *)&info};

    (void)snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
    return ioctl(fd, SIOCETHTOOL, &request) == 0 && strcmp(info.driver, driver) == 0;
}

static void add_device(struct devices *list, uint32_t device) {
    uint32_t *row = array_add(&list->index, &list->count, &list->room, sizeof *row);
    if (row != NULL) {
        *row = device;
    }
}

static bool has_device(const struct devices *list, uint32_t device) {
    for (size_t i = 0; i < list->count; i++) {
        if (list->index[i] == device) {
            return true;
        }
    }
    return false;
}

static bool hex_is_all_zero(const char *hex) {
    return hex[strspn(hex, "0")] == '\0';
}

/* Room for the hexadecimal fields of a route, with their NUL. */
enum { HEX_ADDRESS_BYTES = 33, HEX_LENGTH_BYTES = 9 };

/* Read a row of /proc/net/route, which has numbers in host order, or of /proc/net/ipv6_route.
 * The caller sets `out->family` to say which. Return false if the row is no route. */
static bool read_route(const char *row, char name[IFNAMSIZ], struct host_network *out,
                       bool *has_gateway) {
    char to[HEX_ADDRESS_BYTES];
    char length[HEX_LENGTH_BYTES]; /* of the prefix; for IPv4, this is a netmask */
    char gateway[HEX_ADDRESS_BYTES];

    if (out->family == AF_INET) {
        /* The columns: interface, destination, gateway, four others, and netmask. */
        const int fields = sscanf(row, "%15s %8[0-9A-F] %8[0-9A-F] %*s %*s %*s %*s %8s", name, to,
                                  gateway, length);
        if (fields != 4) {
            return false;
        }

        const uint32_t address = (uint32_t)strtoul(to, NULL, 16);
        memcpy(out->address, &address, sizeof address);
        out->bits = (unsigned)__builtin_popcountl(strtoul(length, NULL, 16));
    } else {
        /* The columns: destination, its length, two others, gateway, four others, and interface. */
        const int fields =
            sscanf(row, "%32s %2s %*s %*s %32s %*s %*s %*s %*s %15s", to, length, gateway, name);
        if (fields != 4 || strlen(to) != 2 * sizeof out->address) {
            return false;
        }

        for (size_t i = 0; i < sizeof out->address; i++) {
            out->address[i] = (uint8_t)strtoul((char[]){to[2 * i], to[2 * i + 1], '\0'}, NULL, 16);
        }
        out->bits = (unsigned)strtoul(length, NULL, 16);
    }

    *has_gateway = !hex_is_all_zero(gateway);
    return true;
}

static bool is_container_interface(int fd, const char *name) {
    return interface_has_driver(fd, name, "bridge") || interface_has_driver(fd, name, "veth");
}

/* Note the devices with a default route as uplinks, and add the on-link networks of container
 * interfaces to `found`. */
static void read_routes(int fd, int family, const char *path, struct network_list *found) {
    enum { LINK_LOCAL_OR_MULTICAST = 0xfe }; /* the lowest first byte of such IPv6 addresses */
    FILE *routes = fopen(path, "re");
    char row[256];

    if (routes == NULL) {
        return;
    }

    while (fgets(row, sizeof row, routes) != NULL) {
        struct host_network network = {.family = family};
        char name[IFNAMSIZ];
        bool has_gateway;
        if (!read_route(row, name, &network, &has_gateway)) {
            continue;
        }

        if (network.bits == 0) { /* a default route */
            network.device = if_nametoindex(name);
            if (network.device != 0) {
                add_device(&host_networks.uplinks, network.device);
            }
        } else if (!has_gateway && network.address[0] < LINK_LOCAL_OR_MULTICAST &&
                   is_container_interface(fd, name)) {
            struct host_network *added =
                array_add(&found->network, &found->count, &found->room, sizeof *added);
            network.device = if_nametoindex(name);
            if (added != NULL) {
                *added = network;
            }
        }
    }

    (void)fclose(routes);
}

/* Keep only the networks whose device is known, and is no uplink. */
static void remove_uplink_networks(struct network_list *list) {
    size_t kept = 0;

    for (size_t i = 0; i < list->count; i++) {
        const struct host_network *network = &list->network[i];
        if (network->device != 0 && !has_device(&host_networks.uplinks, network->device)) {
            list->network[kept++] = *network;
        }
    }
    list->count = kept;
}

/* `interfaces` can be NULL. */
static void note_bridges(int fd, const struct if_nameindex *interfaces) {
    const struct if_nameindex *interface = interfaces;

    while (interface != NULL && interface->if_index != 0) {
        if (interface_has_driver(fd, interface->if_name, "bridge")) {
            add_device(&host_networks.bridges, interface->if_index);
        }
        interface++;
    }
}

void host_networks_read(void) {
    const int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct if_nameindex *interfaces = if_nameindex();
    struct network_list found = {0};

    host_networks.bridges.count = 0;
    host_networks.uplinks.count = 0;
    note_bridges(fd, interfaces);

    read_routes(fd, AF_INET, "/proc/net/route", &found);
    read_routes(fd, AF_INET6, "/proc/net/ipv6_route", &found);
    remove_uplink_networks(&found);

    (void)pthread_mutex_lock(&container_networks_lock);
    free(container_networks.network);
    container_networks = found;
    (void)pthread_mutex_unlock(&container_networks_lock);

    if (interfaces != NULL) {
        if_freenameindex(interfaces);
    }
    (void)close(fd);
}

static bool has_network_prefix(const uint8_t *bytes, const struct host_network *network) {
    const unsigned whole_bytes = network->bits / 8;
    const unsigned further_bits = network->bits % 8;

    if (memcmp(bytes, network->address, whole_bytes) != 0) {
        return false;
    }
    if (further_bits == 0) {
        return true;
    }
    return (bytes[whole_bytes] ^ network->address[whole_bytes]) >> (8 - further_bits) == 0;
}

bool host_networks_contain_address(uint32_t device, const union address *address) {
    const uint8_t *bytes = ip_bytes(&address->any);
    bool found = false;

    (void)pthread_mutex_lock(&container_networks_lock);
    for (size_t i = 0; i < container_networks.count && !found; i++) {
        const struct host_network *network = &container_networks.network[i];
        found = network->device == device && network->family == address->any.sa_family &&
                has_network_prefix(bytes, network);
    }
    (void)pthread_mutex_unlock(&container_networks_lock);

    return found;
}
