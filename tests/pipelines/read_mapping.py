"""A Snakemake workflow that maps generated reads with bwa and samtools."""

import random

SNAKEFILE = """
SAMPLES = sorted(glob_wildcards("reads/{sample}.fq").sample)

wildcard_constraints:
    sample="s[0-9]+"

rule all:
    input: "out/depth.txt", expand("out/{sample}.count", sample=SAMPLES)

rule index:
    input: "genome.fa"
    output: multiext("out/genome", ".amb", ".ann", ".bwt", ".pac", ".sa")
    log: "logs/index.log"
    shell: "bwa index -p out/genome {input} 2> {log}"

rule align:
    input: rules.index.output, reads="reads/{sample}.fq"
    output: temp("out/unsorted/{sample}.bam")
    log: "logs/{sample}.log"
    threads: 2
    shell: "$BEFORE_ALIGN; bwa mem -t {threads} out/genome {input.reads} 2> {log} | samtools view -b - > {output}"

rule sort:
    input: "out/unsorted/{sample}.bam"
    output: "out/{sample}.bam", "out/{sample}.bam.bai"
    resources: mem="900MB"
    shell: "samtools sort -o {output[0]} {input} && samtools index {output[0]}"

rule count:
    input: "out/{sample}.bam"
    output: "out/{sample}.count"
    script: "count.py"

rule depth:
    input: expand("out/{sample}.bam", sample=SAMPLES)
    output: "out/depth.txt"
    shell: "samtools depth {input} > {output}"
"""
COUNT = """
import subprocess
subprocess.run(["samtools", "view", "-c", "-F4", "-o", snakemake.output[0], snakemake.input[0]], check=True)
"""


def write_workflow(folder, samples, before_align="true"):
    """It has `2 + 3 * samples` jobs, whose results are in `out`."""
    chance = random.Random(1)
    genome = "".join(chance.choices("ACGT", k=20_000))
    (folder / "genome.fa").write_text(f">chr1\n{genome}\n")
    (folder / "reads").mkdir()
    for sample in range(samples):
        starts = chance.sample(range(len(genome) - 100), 1000)
        reads = (f"@r{start}\n{genome[start : start + 100]}\n+\n{'I' * 100}\n" for start in starts)
        (folder / f"reads/s{sample}.fq").write_text("".join(reads))
    (folder / "Snakefile").write_text(SNAKEFILE.replace("$BEFORE_ALIGN", before_align))
    (folder / "count.py").write_text(COUNT)
