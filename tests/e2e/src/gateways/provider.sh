#!/bin/sh
# A mock of hcloud and aws. The provider's state is the directory $MOCK, and nothing uses the network.
#   target     the node that the address points at
#   down       all calls fail
#   deny-NODE  that node's claims fail
#   slow-NODE  that node's claims take effect only when the file is gone, even if the command was killed
#   second/    the same for 203.0.113.11
cd "$MOCK" || exit 9
echo "debug: using the credential $HCLOUD_TOKEN" >&2
[ ! -e down ] || exit 1
case "$1 $*" in ec2* | *" 203.0.113.10"*) ;; *" 203.0.113.11"*) cd second || exit 1 ;; *) exit 1 ;; esac
case "$1 $2" in
"floating-ip assign" | "ec2 assign-private-ip-addresses")
    echo "$4" >>claims
    [ ! -e "deny-$4" ] || exit 1
    setsid --fork --wait sh -c 'while [ -e "slow-$1" ]; do sleep 0.1; done; echo "$1" >"new-$1"; mv "new-$1" target' - "$4" ;;
"floating-ip describe")
    cat target ;;
"ec2 describe-network-interfaces")
    printf 203.0.113.100
    [ "$(cat target)" != "$4" ] || printf '\t203.0.113.10' ;;
*)
    exit 9 ;;
esac
