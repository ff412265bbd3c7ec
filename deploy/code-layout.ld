/* Groups the code of features that a daemon may never use. Linux maps 64 KiB around every page of a program that runs, so unused
   functions cost memory when they lie between used ones. Each line is one group. A pattern that matches nothing is harmless. */
SECTIONS {
  .text.optional : {
    *(.text.*zeta_bft*admin*doctor* .text.*zeta_bft*admin*change* .text.*zeta_bft*admin*adopt* .text.*zeta_bft*admin*setup*)
    *(.text.*zeta_bft*admin*fleet* .text.*clap_complete* .text.*clap_mangen* .text.*rcgen* .text.*yasna*)
    *(.text._ZN8zeta_bft10privileged*)
    *(.text._ZN8zeta_bft3k3s* .text.*yaml_rust2* .text.*x509_cert*)
    *(.text._ZN8zeta_bft5posts* .text._ZN8zeta_bft6daemon4post*)
    *(.text._ZN8zeta_bft5fleet* .text._ZN8zeta_bft6daemon5fleet* .text._ZN8zeta_bft3net4etcd*)
    *(.text._ZN8zeta_bft8commands*)
    *(.text.*rustls* .text.*webpki* .text._ZN4ring* .text.ring_core*)
    *(.text.*zbus* .text.*zeta_bft*backend*systemd*)
    *(.text.*regex_automata* .text.*regex_syntax* .text.*aho_corasick*)
    *(.text.*jiff*)
    *(.text._ZN4core5slice4sort*)
  }
} INSERT AFTER .text;
