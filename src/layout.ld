/* Groups the release binary's functions by purpose, to save memory.

   On a page fault, Linux maps the surrounding 64 KiB of the program too. In the compiler's order, nearly every such block has a
   function that the daemons call. The patterns match mangled names. One that is out of date costs only memory. */
SECTIONS {
    .text.grouped : {
        /* Small functions that every process calls, from every crate. */
        *(.text.*drop_in_place* .text.*drop_slow* .text.*core..clone..Clone* .text.*core..default..Default*)
        *(.text.*clap_builder*)
        *(.text.*settings*)

        /* Commands. */
        *(.text.*zeta_bft_doctor* .text.*zeta_bft_adopt* .text.*zeta_bft_change* .text.*zeta_bft_setup* .text.*zeta_bft_report*)
        *(.text.*clap_complete* .text.*clap_mangen* .text.*toml_edit*)
        *(.text.*zeta_bft_up*)

        /* Optional features. */
        *(.text.*zeta_bft_evidence* .text.*zeta_bft_diagnosis*)
        *(.text.*zeta_bft_fleet*)
        *(.text.*rustls* .text.*webpki* .text.*rcgen* .text.*x509* .text.*ring_core* .text._ZN4ring*)
        *(.text.*zeta_bft_posts*)
        *(.text.*zeta_bft_k3s* .text.*yaml*)
        *(.text.*runbook*)
        *(.text.*rollback*)
        *(.text.*zbus* .text.*zvariant* .text.*systemd*)

        /* Library code that an idle node seldom needs. */
        *(.text.*quicksort* .text.*driftsort* .text.*5drift* .text.*median3* .text.*sort4_stable* .text.*sort8_stable*)
        *(.text.*core..fmt..Debug* .text.*core..error..Error*)
        *(.text.*gimli* .text.*addr2line* .text.*backtrace* .text.*miniz* .text.*demangle*)
        *(.text.*regex* .text.*aho_corasick*)
        *(.text.*serde_json*)
        *(.text.*toml*)

        /* The rest, by module. */
        *(SORT_BY_NAME(.text.*))
    }
} INSERT AFTER .text;
