"""One job of each kind, with the files or values that it must give. Those come from `sh`, Blender or a plain loop."""

import json
import shutil
import subprocess

import pytest

BLENDER = shutil.which("blender") or ""
RUN = "sleep 0.6; tr a-z A-Z < {} > {}.up; echo {} >> log"
SCRIPT = """
Job:Shout(String:command)
{
    StringCollection:paths = Files.Glob("in/*.txt");
    IntCollection:codes = Grid.ForEach(path in paths) => Program.Run(command, path).exit_code;
    StringCollection:written = Grid.ForEach(path in Files.Glob("in/*.up")) => Mark(path);
    Files.WriteText("count.txt", Text.Join(",", Files.Glob("marked/in/*")));
}
Job:Mark(String:path)
{
    Return(Files.WriteText("marked/" + path, "> " + Files.ReadText(path)));
}
"""
PROGRAM = """
#include <stdio.h>
int weigh(int);
int main(int count, char **paths) {
    FILE *input = fopen(paths[1], "r"), *output = fopen(paths[2], "w");
    long sum = 0;
    for (int letter; (letter = fgetc(input)) != EOF;) sum += weigh(letter);
    return fprintf(output, "%ld\\n", sum) < 0;
}
"""
LIBRARY = "int weigh(int letter) { return letter % 7; }"
SCENE = """
import bpy, sys
scene, cube = bpy.context.scene, bpy.data.objects["Cube"]
scene.render.engine, scene.cycles.samples, scene.cycles.use_denoising = "CYCLES", 24, False
scene.render.resolution_x = scene.render.resolution_y = 64
scene.frame_start, scene.frame_end, scene.render.filepath = 101, 100 + int(sys.argv[-1]), "//frames/shot_"
scene.render.image_settings.file_format = "BMP"
for frame in (scene.frame_start, scene.frame_end):
    cube.location.x = (frame - 101) / 6
    cube.keyframe_insert("location", frame=frame)
bpy.ops.wm.save_as_mainfile(filepath=sys.argv[-2])
"""
MAP = """
import sys, time, meshwit

def cube(number):
    time.sleep(0.6)
    return number**3

options = dict(zip((word[2:] for word in sys.argv[3::2]), sys.argv[4::2]))
print(meshwit.map(cube, range(int(sys.argv[2])), name=sys.argv[1], detach=True, **options).id)
"""


def read_files(folder):
    """Their contents by name. The lines of the log may have any order."""
    files = {path.relative_to(folder).as_posix(): path for path in folder.rglob("*") if path.is_file()}
    contents = {name: path.read_bytes() for name, path in files.items() if "/." not in f"/{name}"}
    return contents | ({"log": sorted(contents["log"].splitlines())} if "log" in contents else {})


class JobKind:
    """A job of `count` items. `inputs` and `outputs` are as `read_files` returns them."""

    has_files = True
    scheduled_advice = "may be switched off"

    def __init__(self, scratch, count):
        self.count, self._start, serial = count, scratch / "start", scratch / "serial"
        self._start.mkdir(parents=True)
        self.make_inputs(self._start)
        self.inputs = read_files(shutil.copytree(self._start, serial))
        self.run_alone(serial)
        self.outputs = {name: data for name, data in read_files(serial).items() if name not in self.inputs}

    def place(self, folder):
        shutil.copytree(self._start, folder, dirs_exist_ok=True)

    def spoil(self, file):
        """Change an input, so that the job would give other outputs."""
        with file.open("a") as opened:
            opened.write("# outdated\n")

    def fetch(self, shell, job):
        """The outputs, as a command on any device gets them."""
        shell(f"meshwit result {job} --out fetched-{job}")
        return read_files(shell.folder / f"fetched-{job}")


class Each(JobKind):
    def make_inputs(self, folder):
        (folder / "in").mkdir()
        for number in range(self.count):
            (folder / "in" / f"{number:02}.txt").write_text(f"line {number}\n" * (1 + 40_000 * (number == 3)))

    def run_alone(self, folder):
        line = RUN.replace("{}", "$f").partition(";")[2]
        subprocess.run(["sh", "-ec", f"for f in in/*.txt; do {line}; done"], cwd=folder, check=True)

    def submit(self, title, options="", run=RUN):
        return f"meshwit each --detach --title {title} {options} '{run}' ::: in/*.txt"


class Script(Each):
    def make_inputs(self, folder):
        super().make_inputs(folder)
        (folder / "shout.wit").write_text(SCRIPT)

    def run_alone(self, folder):
        super().run_alone(folder)
        marking = 'mkdir -p marked/in; for f in in/*.up; do (printf "> "; cat $f) > marked/$f; done'
        listing = "ls marked/in/* | paste -sd, | tr -d '\\n' > count.txt"
        subprocess.run(["sh", "-ec", f"{marking}; {listing}"], cwd=folder, check=True)

    def submit(self, title, options="", run=RUN):
        return f"meshwit run shout.wit --detach --title {title} {options} --command '{run}'"


class AttachedScript(Script):
    """Its runs are slow enough for it to count as long."""

    def submit(self, title):
        return f"meshwit run shout.wit --title {title} --command '{RUN.replace('0.6', '3')}'"


class OwnProgram(Each):
    """An `each` with a program and a library that `install` puts into the submitter's home folder."""

    def __init__(self, scratch, count):
        if not shutil.which("cc"):
            pytest.skip("needs a C compiler")
        self._prefix = scratch / "prefix"
        for name in ("bin", "lib"):
            (self._prefix / name).mkdir(parents=True)
        self._compile(LIBRARY, "-shared", "-fPIC", "-o", "lib/libweigh.so")
        self._compile(PROGRAM, "-o", "bin/grade", "-Llib", "-lweigh", "-Wl,-rpath,$ORIGIN/../lib")
        super().__init__(scratch, count)

    def install(self, home):
        shutil.copytree(self._prefix, home, dirs_exist_ok=True)

    def run_alone(self, folder):
        line = f"for f in in/*.txt; do {self._prefix}/bin/grade $f $f.out; done"
        subprocess.run(["sh", "-ec", line], cwd=folder, check=True)

    def submit(self, title, options="", run="grade {} {}.out"):
        return "PATH=~/bin:$PATH " + super().submit(title, options, run)

    def _compile(self, source, *options):
        subprocess.run(["cc", "-xc", "-", *options], input=source.encode(), cwd=self._prefix, check=True)


class Render(JobKind):
    def make_inputs(self, folder):
        if not BLENDER:
            pytest.skip("needs Blender")
        self._blender("--factory-startup", "--python-expr", SCENE, "--", folder / "s.blend", str(self.count))

    def run_alone(self, folder):
        self._blender(folder / "s.blend", "-a")

    def submit(self, title, options=""):
        return f"meshwit render s.blend --detach --title {title} {options}"

    def fetch(self, shell, job):
        return {f"frames/{name}": data for name, data in super().fetch(shell, job).items()}

    def spoil(self, file):
        file.unlink()
        scene = SCENE.replace("location.x", "location.z")
        self._blender("--factory-startup", "--python-expr", scene, "--", file, str(self.count))

    def _blender(self, *arguments):
        subprocess.run(["blender", "-b", *arguments], check=True, capture_output=True)


class NamedMap(JobKind):
    has_files = False
    scheduled_advice = "cannot know"

    def __init__(self, scratch, count):
        super().__init__(scratch, count)
        self.outputs = [number**3 for number in range(count)]

    def make_inputs(self, folder):
        (folder / "cubes.py").write_text(MAP)

    def run_alone(self, folder):
        pass

    def submit(self, title, options=""):
        return f"python cubes.py {title} {self.count} {options}"

    def fetch(self, shell, job):
        return json.loads(shell(f"""python -c 'import meshwit; print(meshwit.fetch("{job}"))'""").stdout)


KINDS = {"script": Script, "render": Render, "each": Each, "map": NamedMap}
