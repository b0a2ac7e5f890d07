// Runs each argument as an operation on files, and prints a line for it. ../../README.md lists the operations.
package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"
)

var flocks = map[string]int{
	"shared":    syscall.LOCK_SH | syscall.LOCK_NB,
	"exclusive": syscall.LOCK_EX | syscall.LOCK_NB,
	"wait":      syscall.LOCK_EX,
	"unlock":    syscall.LOCK_UN,
}

var rangeLocks = map[string]int16{
	"shared":    syscall.F_RDLCK,
	"exclusive": syscall.F_WRLCK,
	"wait":      syscall.F_WRLCK,
	"unlock":    syscall.F_UNLCK,
}

var (
	files   = map[string]*os.File{}
	watcher *fsnotify.Watcher
)

func main() {
	for _, operation := range os.Args[1:] {
		words := strings.Split(operation, " ")
		answer, err := run(words[0], words[1:])
		if errno, ok := errors.AsType[syscall.Errno](err); ok {
			fmt.Println("errno", int(errno))
		} else if err != nil {
			fmt.Println(err)
		} else {
			fmt.Println(answer)
		}
	}
}

func run(verb string, words []string) (answer string, err error) {
	switch verb {
	case "read":
		text, err := os.ReadFile(words[0])
		return string(text), err
	case "list":
		return list(words[0])
	case "stat":
		return describe(os.Stat(words[0]))
	case "lstat":
		return describe(os.Lstat(words[0]))
	case "same":
		return same(words[0], words[1])
	case "readlink":
		return os.Readlink(words[0])
	case "cwd":
		return os.Getwd()
	case "changed":
		return changed(words[0], words[1])
	case "write":
		err = write(words[0], os.O_CREATE|os.O_TRUNC, words[1])
	case "append":
		err = write(words[0], os.O_APPEND, words[1])
	case "create":
		err = write(words[0], os.O_CREATE|os.O_EXCL, "")
	case "empty":
		err = os.Truncate(words[0], 0)
	case "mkdir":
		err = os.Mkdir(words[0], 0o755)
	// Package os replaces the errors of these three calls.
	case "rmdir":
		err = syscall.Rmdir(words[0])
	case "unlink":
		err = syscall.Unlink(words[0])
	case "rename":
		err = syscall.Rename(words[0], words[1])
	case "link":
		err = os.Link(words[0], words[1])
	case "symlink":
		err = os.Symlink(words[0], words[1])
	case "chdir":
		err = os.Chdir(words[0])
	case "open":
		files[words[0]], err = os.OpenFile(words[1], os.O_RDWR|os.O_CREATE, 0o644)
	case "close":
		err = files[words[0]].Close()
	case "flock":
		err = syscall.Flock(int(files[words[0]].Fd()), flocks[words[1]])
	case "lockf":
		err = lockRange(files[words[0]], words[1], words[2], words[3])
	case "watch":
		if watcher, err = fsnotify.NewWatcher(); err == nil {
			err = watcher.Add(words[0])
		}
	case "await":
		for _, missing := os.Stat(words[0]); missing != nil; _, missing = os.Stat(words[0]) {
			time.Sleep(20 * time.Millisecond)
		}
	default:
		return ask(verb, words)
	}
	return "ok", err
}

func write(path string, flags int, text string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|flags, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

func list(path string) (string, error) {
	entries, err := os.ReadDir(path)
	names := "names"
	for _, entry := range entries {
		names += " " + entry.Name()
		if entry.IsDir() {
			names += "/"
		}
	}
	return names, err
}

func describe(info os.FileInfo, err error) (string, error) {
	switch {
	case err != nil:
		return "", err
	case info.IsDir():
		return "directory", nil
	case info.Mode()&os.ModeSymlink != 0:
		return "link", nil
	}
	return fmt.Sprint("file ", info.Size()), nil
}

func same(one, other string) (string, error) {
	first, firstErr := os.Stat(one)
	second, secondErr := os.Stat(other)
	if os.SameFile(first, second) {
		return "yes", nil
	}
	return "no", errors.Join(firstErr, secondErr)
}

func lockRange(file *os.File, mode, start, length string) error {
	offset, startErr := strconv.ParseInt(start, 10, 64)
	bytes, lengthErr := strconv.ParseInt(length, 10, 64)
	if err := errors.Join(startErr, lengthErr); err != nil {
		return err
	}
	command := syscall.F_SETLK
	if mode == "wait" {
		command = syscall.F_SETLKW
	}
	return syscall.FcntlFlock(file.Fd(), command, &syscall.Flock_t{Type: rangeLocks[mode], Start: offset, Len: bytes})
}

func changed(path, old string) (string, error) {
	if watcher == nil {
		return "", errors.New("no watch")
	}
	for {
		select {
		case <-watcher.Events:
			if text, err := os.ReadFile(path); err != nil || string(text) != old {
				return string(text), err
			}
		case err := <-watcher.Errors:
			return "", err
		}
	}
}
