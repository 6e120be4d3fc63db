#!/bin/sh
# Bends a steel cantilever of 1000 x 20 x HEIGHT mm with CalculiX, and prints the deflection of its tip.
#   meshwit each --grid height=20:60:10 "load=100,200" --collect 'mm=deflection (.+)' ./solve.sh "{height}" "{load}"
set -e
job=beam-$1-$2
{
    echo "*NODE, NSET=ALL"
    for node in $(seq 41); do echo "$node, $((25 * (node - 1))), 0, 0"; done
    echo "*ELEMENT, TYPE=B32R, ELSET=BEAM"
    for part in $(seq 20); do echo "$part, $((2 * part - 1)), $((2 * part)), $((2 * part + 1))"; done
    sed "s/HEIGHT/$1/; s/FORCE/$2/" model.inp
} >"$job.inp"
ccx "$job" >"$job.log"
awk '$1 == 41 { print "deflection", $3 }' "$job.dat"
