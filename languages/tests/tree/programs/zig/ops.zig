//! Runs each argument as an operation on files, and prints a line for it. ../../README.md lists the operations.
//! It uses no libc, so it resolves every path in the first preopened directory.

const std = @import("std");
const Io = std.Io;

const Verb = enum { read, list, stat, lstat, readlink, write, append, create, empty, mkdir, rmdir, unlink, rename, link, symlink, await };

pub fn main(init: std.process.Init) !void {
    const arena = init.arena.allocator();
    const operations = try init.minimal.args.toSlice(arena);
    for (operations[1..]) |operation| {
        const answer = run(init.io, arena, operation) catch |err| errnoName(err);
        try Io.File.stdout().writeStreamingAll(init.io, try std.mem.concat(arena, u8, &.{ answer, "\n" }));
    }
}

fn run(io: Io, arena: std.mem.Allocator, operation: []const u8) ![]const u8 {
    var words = std.mem.splitScalar(u8, operation, ' ');
    const verb = std.meta.stringToEnum(Verb, words.first()) orelse return "unknown operation";
    const first = words.next() orelse "";
    const second = words.next() orelse "";
    const cwd = Io.Dir.cwd();
    const buffer = try arena.alloc(u8, 256);
    switch (verb) {
        .read => return try cwd.readFile(io, first, buffer),
        .list => return try list(io, arena, first),
        .stat, .lstat => {
            const status = try cwd.statFile(io, first, .{ .follow_symlinks = verb == .stat });
            return switch (status.kind) {
                .directory => "directory",
                .sym_link => "link",
                else => try std.fmt.allocPrint(arena, "file {d}", .{status.size}),
            };
        },
        .readlink => return buffer[0..try cwd.readLink(io, first, buffer)],
        .write => try cwd.writeFile(io, .{ .sub_path = first, .data = second }),
        .append, .empty => {
            const file = try cwd.openFile(io, first, .{ .mode = .read_write });
            defer file.close(io);
            if (verb == .empty) try file.setLength(io, 0) else try file.writePositionalAll(io, second, try file.length(io));
        },
        .create => (try cwd.createFile(io, first, .{ .exclusive = true })).close(io),
        .mkdir => try cwd.createDir(io, first, .default_dir),
        .rmdir => try cwd.deleteDir(io, first),
        .unlink => try cwd.deleteFile(io, first),
        .rename => try cwd.rename(first, cwd, second, io),
        .link => try cwd.hardLink(first, cwd, second, io, .{}),
        .symlink => try cwd.symLink(io, first, second, .{}),
        .await => while (std.meta.isError(cwd.statFile(io, first, .{}))) try io.sleep(.fromMilliseconds(20), .awake),
    }
    return "ok";
}

fn list(io: Io, arena: std.mem.Allocator, path: []const u8) ![]const u8 {
    const directory = try Io.Dir.cwd().openDir(io, path, .{ .iterate = true });
    defer directory.close(io);
    var names: []const u8 = "names";
    var entries = directory.iterate();
    while (try entries.next(io)) |entry| {
        names = try std.mem.concat(arena, u8, &.{ names, " ", entry.name, if (entry.kind == .directory) "/" else "" });
    }
    return names;
}

fn errnoName(err: anyerror) []const u8 {
    return switch (err) {
        error.AccessDenied => "EACCES",
        error.CrossDevice => "EXDEV",
        error.DeviceBusy, error.FileBusy => "EBUSY",
        error.DirNotEmpty => "ENOTEMPTY",
        error.FileNotFound => "ENOENT",
        error.IsDir => "EISDIR",
        error.NotDir => "ENOTDIR",
        error.NotLink => "EINVAL",
        error.PathAlreadyExists => "EEXIST",
        error.PermissionDenied => "EPERM",
        error.ReadOnlyFileSystem => "EROFS",
        error.SymLinkLoop => "ELOOP",
        else => @errorName(err),
    };
}
