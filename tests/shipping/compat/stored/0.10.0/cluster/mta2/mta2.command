; slotshare state 1: epoch 1886551927872922 digest 0000000000000001 cluster slotshare node mta2 bytes 31 check f8dc23f71eceacf9

; written by slotshare 0.10.0
