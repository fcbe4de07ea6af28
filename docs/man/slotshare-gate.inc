[netfilter]
The gate has the nftables tables slotshare_gate, slotshare_queue and slotshare_hold, the conntrack labels 120 to 123,
and the queues and log groups 7924 and 7925 (\fB\-\-listen\fR).
When it starts, it sends a connection through all of them on lo, and exits if one does not work.
[see also]
.BR slotshare (1),
.BR shmstat (1),
.BR slotshare.ini (5),
.BR slotshare\-bridge (8),
.BR libslotshare (3)
