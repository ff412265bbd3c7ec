# The systems for which the flake has outputs, and the package's `meta.platforms`.
[ "x86_64-linux" "aarch64-linux" ]
