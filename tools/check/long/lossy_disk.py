"""A file system in memory that loses what was not synced when its power is cut.

Usage: lossy_disk.py MOUNTPOINT    needs FUSE and Debian's python3-fusepy

`chmod 700 MOUNTPOINT` cuts the power. Of each file, every sector that was written since its last sync is then kept or
lost at random, and so is a change of its length. Of the changes of a directory since its last sync, some first ones are
kept. The id of the system's start is replaced in all files, as if the machine had started again. Each cut prints the
number of sectors that it has lost.
"""

import errno
import itertools
import os
import random
import stat
import sys

from fusepy import FUSE, FuseOSError, Operations

SECTOR = 512
NUMBERS = itertools.count(2)
with open("/proc/sys/kernel/random/boot_id", "rb") as boot_id:
    BOOT_ID = boot_id.read().strip()


class File:
    def __init__(self):
        self.number, self.data, self.synced_length = next(NUMBERS), bytearray(), 0
        # What the sectors that were changed since the last sync have on disk.
        self.before = {}

    def change(self, start, end):
        for sector in range(start // SECTOR, -(-end // SECTOR)):
            self.before.setdefault(sector, bytes(self.data[sector * SECTOR : (sector + 1) * SECTOR]))

    def resize(self, length):
        self.change(length, len(self.data))
        self.data[length:] = b""
        self.data.extend(bytes(length - len(self.data)))

    def sync(self):
        self.before, self.synced_length = {}, len(self.data)

    def cut(self, draw):
        length = draw.choice([self.synced_length, len(self.data)])
        self.resize(max(self.synced_length, len(self.data)))
        share = draw.choice([0.1, 0.5, 1])
        lost = [sector for sector in self.before if draw.random() < share]
        for sector in lost:
            self.data[sector * SECTOR : (sector + 1) * SECTOR] = self.before[sector].ljust(SECTOR, b"\0")
        self.data = self.data[:length].replace(BOOT_ID, b"x" * len(BOOT_ID))
        self.sync()
        return len(lost)


class Directory:
    def __init__(self):
        self.number, self.entries = next(NUMBERS), {}
        # The entries at the last sync, and after each change since.
        self.states = [{}]

    def changed(self):
        self.states.append(dict(self.entries))

    def sync(self):
        self.states = [dict(self.entries)]

    def cut(self, draw):
        self.entries = dict(draw.choice(self.states))
        self.sync()
        return sum(entry.cut(draw) for entry in self.entries.values())


class LossyDisk(Operations):
    def __init__(self):
        self.root, self.opened, self.handles = Directory(), {}, itertools.count(1)

    def find(self, path):
        found = self.root
        for name in filter(None, path.split("/")):
            if name not in found.entries:
                raise FuseOSError(errno.ENOENT)
            found = found.entries[name]
        return found

    def put(self, path, entry):
        directory = self.find(os.path.dirname(path))
        directory.entries[os.path.basename(path)] = entry
        directory.changed()

    def getattr(self, path, fh=None):
        found = self.opened[fh] if fh else self.find(path)
        if isinstance(found, Directory):
            return {"st_mode": stat.S_IFDIR | 0o700, "st_nlink": 2, "st_ino": found.number}
        return {"st_mode": stat.S_IFREG | 0o600, "st_nlink": 1, "st_ino": found.number, "st_size": len(found.data)}

    def statfs(self, path):
        return {"f_bsize": 4096, "f_frsize": 4096, "f_blocks": 1 << 20, "f_bfree": 1 << 20, "f_bavail": 1 << 20}

    def readdir(self, path, fh):
        return [".", "..", *self.find(path).entries]

    def mkdir(self, path, mode):
        self.put(path, Directory())

    def create(self, path, mode, fi=None):
        self.put(path, File())
        return self.open(path, 0)

    def open(self, path, flags):
        handle = next(self.handles)
        self.opened[handle] = self.find(path)
        return handle

    def release(self, path, fh):
        del self.opened[fh]

    def read(self, path, size, offset, fh):
        return bytes(self.opened[fh].data[offset : offset + size])

    def write(self, path, data, offset, fh):
        file = self.opened[fh]
        file.change(offset, offset + len(data))
        file.resize(max(len(file.data), offset + len(data)))
        file.data[offset : offset + len(data)] = data
        return len(data)

    def truncate(self, path, length, fh=None):
        (self.opened[fh] if fh else self.find(path)).resize(length)

    def fsync(self, path, datasync, fh):
        self.opened[fh].sync()

    def fsyncdir(self, path, datasync, fh):
        self.find(path).sync()

    def unlink(self, path):
        directory = self.find(os.path.dirname(path))
        del directory.entries[os.path.basename(path)]
        directory.changed()

    rmdir = unlink

    def link(self, new, old):
        self.put(new, self.find(old))

    def rename(self, old, new):
        directory = self.find(os.path.dirname(old))
        self.put(new, directory.entries.pop(os.path.basename(old)))

    def chmod(self, path, mode):
        if path == "/":
            print(self.root.cut(random.Random()), flush=True)


if __name__ == "__main__":
    options = {"use_ino": True, "direct_io": True, "big_writes": True, "attr_timeout": 0, "entry_timeout": 0}
    FUSE(LossyDisk(), sys.argv[1], foreground=True, nothreads=True, **options)
