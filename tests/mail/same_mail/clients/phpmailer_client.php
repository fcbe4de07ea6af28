<?php
// SPDX-License-Identifier: MIT
// Usage: php phpmailer_client.php HOST PORT SENDER RECIPIENT <MESSAGE
require '/usr/share/php/libphp-phpmailer/autoload.php';

[$head, $body] = explode("\r\n\r\n", stream_get_contents(STDIN), 2);
preg_match('/Message-ID: (\S+)/', $head, $id);
$mail = new PHPMailer\PHPMailer\PHPMailer(true);
$mail->isSMTP();
$mail->SMTPOptions = ['ssl' => ['cafile' => '/etc/same-mail/receiver.crt']];
[$mail->Host, $mail->Port, $mail->MessageID, $mail->Body] = [$argv[1], (int) $argv[2], $id[1], $body];
$mail->setFrom($argv[3]);
$mail->addAddress($argv[4]);
$mail->send();
