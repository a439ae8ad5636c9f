# shellcheck shell=bash
# The hidden steps of "Connect datacenters".

# remove_server NAME: follows "Remove a machine".
remove_server() {
  on s1 "scp ~/admin.env $1:"
  on "$1" '. ~/admin.env; consul leave; sudo systemctl disable --now consul'
}
