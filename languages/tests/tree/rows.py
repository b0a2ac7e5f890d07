"""The table: each row has the settings of a Pod, and operations with the answers that Linux gives."""

from typing import NamedTuple

ALL = ("rust", "c", "zig", "go", "python", "node")
# The others cannot ask for their working directory.
KNOW_DIRECTORY = ("go", "python", "node")
WITH_LIBC = ("rust", "c")

# Below the root of every image.
IMAGE_FILES = {"srv/a": "image-a", "srv/b": "image-b", "srv/dir/c": "image-c", "srv/dir/sub/d": "image-d"}
IMAGE_LINKS = {"srv/to-a": "a"}
# A zone file for UTC+2: the header, the counts of its six tables, one type of time, and the name of that.
IMAGE_FILES["var/zone"] = "TZif" + "\0" * 32 + "\0\0\0\1" + "\0\0\0\4" + "\0\0\x1c\x20\0\0" + "TWO\0"
# The keys of the volumes `config` and `secret`, at first and after `UPDATE`.
KEYS = {"key": "old", "other": "fixed"}
UPDATED_KEYS = {"key": "new", "other": "fixed"}


class Mount(NamedTuple):
    path: str
    # `config` is a ConfigMap, `secret` a Secret, `claim` a claim that the row's Pods share, and any other an emptyDir.
    volume: str
    read_only: bool = False
    sub_path: str = ""


class Differs(NamedTuple):
    """Another answer that these programs must give in the cluster."""

    programs: tuple[str, ...]
    answer: str
    reason: str
    # The program's own library causes it, so the native run gives this answer too.
    natively: bool = False


class Step(NamedTuple):
    operation: str
    answer: str = "ok"
    differences: tuple[Differs, ...] = ()
    # 1 or 2 for a Pod, or 0 for an init container of the first Pod that has only the mounts without `sub_path`.
    actor: int = 1


class Row(NamedTuple):
    name: str
    mounts: tuple[Mount, ...]
    steps: list[Step]
    working_dir: str = ""
    read_only_root: bool = False
    programs: tuple[str, ...] = ALL
    # Only a row of process facts has them. Its native run is a container's first process, and its answers are patterns.
    variables: dict[str, str] | None = None


def do(operation: str, answer: str = "ok", *differences: Differs) -> Step:
    return Step(operation, answer, differences)


def other(operation: str, answer: str = "ok") -> Step:
    """The second Pod does this, after the steps before it and before those after it."""
    return Step(operation, answer, actor=2)


def init(operation: str) -> Step:
    return Step(operation, actor=0)


# The test changes the ConfigMap and the Secret.
UPDATE = Step("update")

DATA = Mount("/data", "data")
CACHE = Mount("/cache", "cache")
CONFIG = Mount("/config", "config")
# A row with two Pods needs it, because they take turns through it.
SHARED = Mount("/shared", "claim")
UNRELATED = (Mount("/added", "secret"), Mount("/a/b", "added"), Mount("/srv-2", "claim"), Mount("/data-2", "more"))

MOVES = Differs(ALL, "ok", "Released programs rename and link between mounts of one file system.")
ZIG_OPEN = Differs(("zig",), "Unexpected", "Zig's library for WASI does not expect EROFS when it opens a file.")
ZIG_LINK = Differs(("zig",), "ELOOP", "Zig's library for WASI never asks to follow a link when it opens a file.")
ZIG_KEY = ZIG_LINK._replace(reason="The key of a ConfigMap or Secret is a link, which Zig does not follow.")
ZIG_STAT = Differs(("zig",), "Unexpected", "Zig's library for WASI does not expect ELOOP from `stat`.")
ZIG_NOT_DIR = Differs(("zig",), "ENOENT", "Zig's library for WASI turns ENOTDIR from `stat` into this.")
ZIG_RENAME = Differs(("zig",), "Unexpected", "Zig's library takes EINVAL for a bug.", natively=True)
FIRST_MOUNT = Differs(("zig",), "one", "Without workingDir, releases up to 0.6 kept its files in the first mount.")
AMBIGUOUS = (
    "wasi-libc sends `x` and `/x` alike. A name that the root has is the root's, and any other is in workingDir."
)

PLAIN_PATHS = [
    do("read srv/a", "image-a"),
    do("read /srv/a", "image-a"),
    do("write new one"),
    do("read /new", "one"),
    do("stat /etc/new", "ENOENT"),
    do("write tmp/file two"),
    do("read /tmp/file", "two"),
]

IN_WORKING_DIR = [
    do("write out one"),
    do("read /data/work/out", "one"),
    do("read ./out", "one"),
    do("mkdir made"),
    do("rename out made/out"),
    do("list .", "made/"),
    do("list /data/work/made", "out"),
    do("symlink made/out link"),
    do("read link", "one", ZIG_LINK),
    do("write ../above two"),
    do("read /data/above", "two"),
    do("list ..", "above work/"),
    do("read ../../srv/a", "image-a"),
    do("read /srv/a", "image-a"),
    do("read /config/key", "old", ZIG_KEY),
    do("stat key", "ENOENT"),
]

ROWS = [
    Row(
        "directories list their mounts",
        (DATA, CONFIG, Mount("/data/inner", "cache"), Mount("/srv/new", "more"), Mount("/opt/deep/down", "deep")),
        [
            do("list /", "config/ data/ etc/ opt/ srv/ tmp/"),
            do("list /data", "inner/"),
            do("list /srv", "a b dir/ new/ to-a"),
            do("list /opt", "deep/"),
            do("list /opt/deep", "down/"),
            do("stat /", "directory"),
            do("stat /opt/deep", "directory"),
            do("lstat /data", "directory"),
            do("write /opt/deep/beside one"),
            do("list /opt/deep", "beside down/"),
            do("list /missing", "ENOENT"),
            do("list /srv/a", "ENOTDIR"),
        ],
    ),
    Row(
        "a mount hides the files of the image",
        (Mount("/srv/dir", "data"),),
        [do("list /srv/dir", ""), do("read /srv/dir/c", "ENOENT"), do("read /srv/dir/../a", "image-a")],
    ),
    Row(
        "`..` crosses mounts and stops at the root",
        (DATA, CACHE, Mount("/data/inner", "more")),
        [
            do("write /data/../cache/file one"),
            do("read /cache/file", "one"),
            do("read /data/inner/../../srv/a", "image-a"),
            do("read /tmp/../cache/./file", "one"),
            do("read /../../srv/a", "image-a"),
            do("read /data/../../../srv/a", "image-a"),
            do("list /data/..", "cache/ data/ etc/ srv/ tmp/"),
            do("list /data/inner/..", "inner/"),
            do("read //cache//file", "one"),
            do("read /data/missing/../../srv/a", "ENOENT"),
            do("read /srv/a/../b", "ENOTDIR"),
            do("stat /srv/a/", "ENOTDIR", ZIG_NOT_DIR),
        ],
    ),
    Row(
        "links cross mounts",
        (DATA, CACHE, CONFIG),
        [
            do("read /srv/to-a", "image-a", ZIG_LINK),
            do("symlink ../srv/a /data/relative"),
            do("read /data/relative", "image-a", ZIG_LINK),
            do("symlink /config/key /data/absolute"),
            do("read /data/absolute", "old", ZIG_LINK),
            do("readlink /data/absolute", "/config/key"),
            do("lstat /data/absolute", "link"),
            do("stat /data/absolute", "file 3"),
            do("symlink /cache /srv/cache"),
            do("write /srv/cache/file one"),
            do("list /cache", "file"),
            do("symlink ../../../../../srv/dir/sub /data/high"),
            do("list /data/high", "d"),
            do("read /data/high/../c", "image-c"),
            do("readlink /cache/file", "EINVAL"),
        ],
    ),
    Row(
        "a link points to a missing file in another mount",
        (DATA, CACHE),
        [
            do("symlink /cache/later /data/link"),
            do("stat /data/link", "ENOENT"),
            do("create /data/link", "EEXIST"),
            do("write /data/link one", "ok", ZIG_LINK),
            do("unlink /data/link"),
            do("read /cache/later", "one", ZIG_LINK._replace(answer="ENOENT")),
        ],
    ),
    Row(
        "loops of links end",
        (DATA, CACHE),
        [
            do("symlink self /data/self"),
            do("read /data/self", "ELOOP"),
            do("symlink ../cache/back /data/forth"),
            do("symlink /data/forth /cache/back"),
            do("read /data/forth", "ELOOP"),
            do("stat /cache/back", "ELOOP", ZIG_STAT),
            do("write /cache/back one", "ELOOP"),
            do("mkdir /cache/back/below", "ELOOP"),
            do("lstat /cache/back", "link"),
            do("unlink /cache/back"),
            do("read /data/forth", "ENOENT", ZIG_LINK),
        ],
    ),
    Row(
        "a file has one identity",
        (DATA, Mount("/again", "data"), CACHE),
        [
            do("write /data/file one"),
            do("write /cache/file one"),
            do("link /data/file /data/hard"),
            do("same /data/file /data/hard", "yes"),
            do("same /data/file /again/file", "yes"),
            do("same /data/file /cache/file", "no"),
            do("same /data /cache", "no"),
            do("same /data/.. /", "yes"),
            do("same /srv/a /srv/to-a", "yes"),
            do("same /srv/a /srv/b", "no"),
        ],
        # The libraries of Rust and Zig have no stable way to ask.
        programs=("c", "go", "python", "node"),
    ),
    Row(
        "mount points stay, and files move between them",
        (DATA, CACHE, Mount("/data/inner", "more")),
        [
            do("mkdir /data", "EEXIST"),
            do("rmdir /cache", "EBUSY"),
            do("rmdir /data/inner", "EBUSY"),
            do("rename /cache /moved", "EBUSY"),
            do("rename /srv/dir /cache", "EBUSY"),
            do("write /data/one one"),
            do("write /data/two two"),
            do("rename /data/one /cache/one", "EXDEV", MOVES),
            do("link /data/two /cache/two", "EXDEV", MOVES),
            do("list /cache", "", MOVES._replace(answer="one two")),
        ],
    ),
    Row("paths start at the root", (), PLAIN_PATHS, programs=("rust", "c", "zig", "go")),
    Row("paths start at the root, with volumes added", UNRELATED, PLAIN_PATHS, programs=("rust", "c", "zig", "go")),
    Row("paths start at workingDir /, with volumes added", UNRELATED, PLAIN_PATHS, "/", programs=KNOW_DIRECTORY),
    Row(
        "only the first mount has a name",
        (SHARED,),
        [do("write /shared/file one"), do("read /file", "ENOENT"), do("read file", "ENOENT", FIRST_MOUNT)],
    ),
    Row(
        "a first mount that is not kept changes no other path",
        (CONFIG,),
        [do("stat key", "ENOENT", FIRST_MOUNT._replace(answer="file 3")), *PLAIN_PATHS],
        programs=("rust", "c", "zig", "go"),
    ),
    Row("workingDir takes effect", (CONFIG, DATA), IN_WORKING_DIR, "/data/work"),
    Row("workingDir takes effect, with volumes added", (*UNRELATED, DATA, CONFIG), IN_WORKING_DIR, "/data/work"),
    Row(
        "workingDir can be in the image",
        (DATA,),
        [do("read c", "image-c"), do("read ../a", "image-a"), do("write c one"), do("read /srv/dir/c", "one")],
        "/srv/dir",
    ),
    Row(
        "workingDir and the root have the same names",
        (DATA,),
        [
            do("mkdir /data/srv"),
            do("write /data/srv/a volume-a"),
            do("read /srv/a", "image-a"),
            do("read srv/a", "volume-a", Differs(WITH_LIBC, "image-a", AMBIGUOUS)),
            do("write /new one"),
            do("stat /data/new", "ENOENT", Differs(WITH_LIBC, "file 3", AMBIGUOUS)),
            do("read /new", "one"),
        ],
        "/data",
    ),
    Row(
        "a program changes its directory",
        (DATA,),
        [
            do("cwd", "/data"),
            do("chdir ../srv/dir"),
            do("cwd", "/srv/dir"),
            do("read c", "image-c"),
            do("chdir /missing", "ENOENT"),
            do("chdir /"),
            do("write new one"),
            do("list /data", ""),
        ],
        "/data",
        programs=KNOW_DIRECTORY,
    ),
    Row(
        "an interpreter starts in the project's folder, which is part of the tree",
        (Mount("/app/uploads", "data"), Mount("/again", "data"), Mount("/app/.env", "secret", sub_path="key")),
        [
            do("cwd", "/app"),
            do("read .env", "old"),
            do("write uploads/file one"),
            do("read /again/file", "one"),
            do("write new two"),
            do("read /again/../app/new", "two"),
            do("read uploads/../../srv/a", "image-a"),
            do("symlink /srv/a link"),
            do("read link", "image-a"),
            do("rename new ../moved"),
            do("read /moved", "two"),
        ],
        programs=("python", "node"),
    ),
    Row(
        "files of the image change",
        (),
        [
            do("create /srv/a", "EEXIST"),
            do("append /srv/a +more"),
            do("read /srv/to-a", "image-a+more", ZIG_LINK),
            do("write /srv/b new"),
            do("stat /srv/b", "file 3"),
            do("empty /srv/dir/c"),
            do("stat /srv/dir/c", "file 0"),
            do("link /srv/dir/sub/d /srv/hard"),
            do("append /srv/hard +more"),
            do("read /srv/dir/sub/d", "image-d+more"),
            do("list /srv", "a b dir/ hard to-a"),
            do("mkdir /made"),
            do("list /", "etc/ made/ srv/ tmp/"),
        ],
    ),
    Row(
        "files of the image are removed and made again",
        (),
        [
            do("unlink /srv/a"),
            do("read /srv/a", "ENOENT"),
            do("read /srv/to-a", "ENOENT", ZIG_LINK),
            do("unlink /srv/a", "ENOENT"),
            do("list /srv", "b dir/ to-a"),
            do("mkdir /srv/a"),
            do("list /srv/a", ""),
            do("rmdir /srv/b", "ENOTDIR"),
            do("unlink /srv/dir", "EISDIR"),
            do("rmdir /srv/dir/sub", "ENOTEMPTY"),
            do("unlink /srv/dir/sub/d"),
            do("rmdir /srv/dir/sub"),
            do("stat /srv/dir/sub", "ENOENT"),
            do("mkdir /srv/dir/sub"),
            do("list /srv/dir/sub", ""),
            do("create /srv/dir/sub/d"),
            do("stat /srv/dir/sub/d", "file 0"),
        ],
    ),
    Row(
        "files and directories of the image are renamed",
        (),
        [
            do("rename /srv/a /srv/b"),
            do("read /srv/b", "image-a"),
            do("stat /srv/a", "ENOENT"),
            do("rename /srv/to-a /srv/link"),
            do("readlink /srv/link", "a"),
            do("write /srv/dir/new one"),
            do("rename /srv/dir /srv/dir/sub/below", "EINVAL", ZIG_RENAME),
            do("rename /srv/b /srv/dir", "EISDIR"),
            do("mkdir /made"),
            do("rename /made /srv/dir", "ENOTEMPTY"),
            do("rename /srv/dir /moved"),
            do("list /moved", "c new sub/"),
            do("read /moved/sub/d", "image-d"),
            do("list /srv", "b link"),
            do("rename /made /srv/dir"),
            do("list /srv/dir", ""),
        ],
    ),
    Row(
        "the writable layer is private",
        (SHARED,),
        [
            do("write /srv/a changed"),
            do("unlink /srv/b"),
            do("write /tmp/file one"),
            other("read /srv/a", "image-a"),
            other("read /srv/b", "image-b"),
            other("stat /tmp/file", "ENOENT"),
            other("write /srv/b second"),
            do("stat /srv/b", "ENOENT"),
        ],
    ),
    Row(
        "a read-only mount refuses changes",
        (DATA, Mount("/view", "data", read_only=True), CONFIG),
        [
            do("write /data/file one"),
            do("mkdir /data/dir"),
            do("read /view/file", "one"),
            do("write /view/file two", "EROFS", ZIG_OPEN),
            do("append /view/file two", "EROFS", ZIG_OPEN),
            do("empty /view/file", "EROFS", ZIG_OPEN),
            do("create /view/new", "EROFS", ZIG_OPEN),
            do("mkdir /view/new", "EROFS"),
            do("mkdir /view/dir", "EEXIST"),
            do("rmdir /view/dir", "EROFS"),
            do("unlink /view/file", "EROFS"),
            do("rename /view/file /view/new", "EROFS"),
            do("rename /view/file /data/new", "EXDEV"),
            do("symlink file /view/new", "EROFS"),
            do("link /view/file /view/new", "EROFS"),
            do("link /view/file /data/new", "EXDEV"),
            do("write /data/../view/file two", "EROFS", ZIG_OPEN),
            do("symlink /view/file /data/link"),
            do("write /data/link two", "EROFS", ZIG_LINK),
            do("write /config/key two", "EROFS", ZIG_KEY),
            do("read /data/file", "one"),
            do("write /view/../data/file three"),
            do("list /view", "dir/ file link"),
        ],
    ),
    Row(
        "a read-only root refuses changes",
        (DATA, Mount("/opt/deep", "cache")),
        [
            do("list /", "data/ etc/ opt/ srv/ tmp/"),
            do("read /data/../srv/a", "image-a"),
            do("write /new one", "EROFS", ZIG_OPEN),
            do("write /srv/a one", "EROFS", ZIG_OPEN),
            do("write /tmp/new one", "EROFS", ZIG_OPEN),
            do("mkdir /opt/new", "EROFS"),
            do("unlink /srv/a", "EROFS"),
            do("rename /srv/a /srv/new", "EROFS"),
            do("write /opt/deep/file one"),
            do("write /srv/../data/file one"),
        ],
        read_only_root=True,
    ),
    Row(
        "a single file is mounted anywhere",
        (
            DATA,
            Mount("/top", "config", sub_path="key"),
            Mount("/srv/a", "config", sub_path="key"),
            Mount("/data/settings", "secret", sub_path="other"),
            Mount("/opt/deep/file", "config", sub_path="other"),
        ),
        [
            do("read /top", "old"),
            do("read /srv/to-a", "old", ZIG_LINK),
            do("read /data/settings", "fixed"),
            do("lstat /opt/deep/file", "file 5"),
            do("list /", "data/ etc/ opt/ srv/ tmp/ top"),
            do("list /srv", "a b dir/ to-a"),
            do("list /opt/deep", "file"),
            do("write /data/beside one"),
            do("list /data", "beside settings"),
            do("write /srv/b one"),
            do("write /srv/a one", "EROFS", ZIG_OPEN),
            do("unlink /data/settings", "EBUSY"),
            do("rename /data/beside /data/settings", "EBUSY"),
            do("read /top/below", "ENOTDIR"),
        ],
    ),
    Row(
        "a single file and a directory of a volume are writable",
        (DATA, Mount("/srv/file", "data", sub_path="file"), Mount("/part", "data", sub_path="dir")),
        [
            init("write /data/file one"),
            init("mkdir /data/dir"),
            do("append /srv/file +more"),
            do("read /data/file", "one+more"),
            do("write /data/file two"),
            do("read /srv/file", "two"),
            do("write /part/inner three"),
            do("read /data/dir/inner", "three"),
            do("read /part/../file", "ENOENT"),
        ],
    ),
    Row(
        "flock holds between Pods",
        (SHARED,),
        [
            do("open a /shared/file"),
            do("open b /shared/file"),
            do("flock a exclusive"),
            do("flock b shared", "EAGAIN"),
            other("open a /shared/file"),
            other("flock a exclusive", "EAGAIN"),
            other("flock a shared", "EAGAIN"),
            do("flock a shared"),
            other("flock a exclusive", "EAGAIN"),
            other("flock a shared"),
            do("close a"),
            do("flock b exclusive", "EAGAIN"),
            other("flock a unlock"),
            do("flock b exclusive"),
            # The first Pod ends with its lock.
            other("flock a wait"),
        ],
        programs=("go", "python"),
    ),
    Row(
        "locks of byte ranges hold between Pods",
        (SHARED,),
        [
            do("open a /shared/file"),
            do("open b /shared/file"),
            do("lockf a exclusive 0 10"),
            do("lockf b exclusive 5 5"),
            do("lockf a shared 20 0"),
            other("open a /shared/file"),
            other("lockf a shared 9 1", "EAGAIN"),
            other("lockf a exclusive 10 10"),
            other("lockf a shared 1000 1"),
            other("lockf a exclusive 2000 1", "EAGAIN"),
            other("flock a exclusive"),
            do("lockf a unlock 0 5"),
            other("lockf a exclusive 0 5"),
            other("lockf a exclusive 5 1", "EAGAIN"),
            # This releases the locks that `a` has taken too.
            do("close b"),
            other("lockf a exclusive 5 1"),
            do("lockf a exclusive 5 1", "EAGAIN"),
            do("lockf a exclusive 30 1"),
            other("lockf a wait 30 1"),
        ],
        programs=("go", "python"),
    ),
    *(
        Row(
            f"a watch of {watched} sees an update",
            (CONFIG, Mount("/secret", "secret"), Mount("/single", "config", sub_path="key")),
            [do(f"watch {watched}"), UPDATE, do(f"changed {file} old", "new"), do("read /single", "old")],
            programs=("go", "node"),
        )
        for watched, file in [("/config", "/config/key"), ("/config/key", "/config/key"), ("/secret", "/secret/key")]
    ),
]
