#!/bin/sh
# A systemd generator (systemd.generator(7)) that applies the overrides made by override.sh.
#
# systemd discards all generated files at each reload. So an override lasts only as long as this script runs and finds the
# unit unchanged, and any failure ends it.
#
#   override-generator.sh OUTPUT_DIRECTORY ...
#   override-generator.sh --print UNIT

# With built-ins only: if a missing `cat` printed nothing, any two units would look the same.
print() {
    while IFS= read -r line || [ -n "$line" ]; do printf '%s\n' "$line"; done <"$1"
}

print_unit() {
    for directory in /etc /run /usr/local/lib /usr/lib; do
        for file in "$directory/systemd/system/$1" "$directory/systemd/system/$1.d"/*.conf; do
            [ ! -e "$file" ] || print "$file"
        done
    done
}

export LC_ALL=C PATH=/usr/bin:/bin:/run/current-system/sw/bin
umask 022

if [ "$1" = --print ]; then
    print_unit "$2"
    exit
fi

for override in /run/zeta-bft-overrides/*/*.conf; do
    [ -s "$override" ] || continue
    unit=${override%/*}
    unit=${unit##*/}

    if [ "$(print_unit "$unit")" = "$(print "$override.unit")" ]; then
        mkdir -p "$1/$unit.d" && print "$override" >"$1/$unit.d/${override##*/}"
    else
        # It must not return if the operator goes back to the unit that it was made for.
        : >"$override"
    fi
done
