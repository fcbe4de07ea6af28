// SPDX-License-Identifier: MIT
// Usage: go_client HOST PORT SENDER RECIPIENT <MESSAGE
package main

import (
	"io"
	"log"
	"net"
	"net/smtp"
	"os"
)

func main() {
	os.Setenv("SSL_CERT_FILE", "/etc/same-mail/receiver.crt")
	text, err := io.ReadAll(os.Stdin)
	if err == nil {
		err = smtp.SendMail(net.JoinHostPort(os.Args[1], os.Args[2]), nil, os.Args[3], os.Args[4:], text)
	}
	if err != nil {
		log.Fatal(err)
	}
}
