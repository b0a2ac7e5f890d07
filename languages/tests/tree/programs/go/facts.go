package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"os/user"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

var signals = map[string]syscall.Signal{"HUP": syscall.SIGHUP, "TERM": syscall.SIGTERM, "WINCH": syscall.SIGWINCH}

// ask answers the operations of the table of process facts.
func ask(verb string, words []string) (string, error) {
	switch verb {
	case "user":
		return fmt.Sprint(os.Getuid(), os.Getgid()), nil
	case "username":
		current, err := user.Current()
		if err != nil {
			return "", err
		}
		return current.Username, nil
	case "home":
		return os.UserHomeDir()
	case "variable":
		return os.Getenv(words[0]), nil
	case "hostname":
		return os.Hostname()
	case "processors":
		return fmt.Sprint(runtime.NumCPU()), nil
	case "cputime":
		return processorTime()
	case "pid":
		return fmt.Sprint(os.Getpid()), nil
	case "tempdir":
		return os.TempDir(), nil
	case "localtime":
		return time.Unix(int64(number(words[0], 10)), 0).Format("15:04"), nil
	case "umask":
		return fmt.Sprintf("%o", syscall.Umask(number(words[0], 8))), nil
	case "chmod":
		return "ok", os.Chmod(words[0], os.FileMode(number(words[1], 8)))
	case "chown":
		return "ok", os.Chown(words[0], number(words[1], 10), -1)
	case "mode", "owner":
		info, err := os.Stat(words[0])
		if err != nil {
			return "", err
		} else if status := info.Sys().(*syscall.Stat_t); verb == "owner" {
			return fmt.Sprint(status.Uid, status.Gid), nil
		}
		return fmt.Sprintf("%o", info.Mode().Perm()), nil
	case "raise":
		return "ok", syscall.Kill(os.Getpid(), signals[words[0]])
	case "catch":
		caught := make(chan os.Signal, 1)
		signal.Notify(caught, signals[words[0]])
		if err := syscall.Kill(os.Getpid(), signals[words[0]]); err != nil {
			return "", err
		}
		<-caught
		return "caught", nil
	}
	return "", errors.New("unknown operation")
}

func processorTime() (string, error) {
	var before, after syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &before); err != nil {
		return "", err
	}
	time.Sleep(time.Second)
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &after)
	if after.Utime.Nano()-before.Utime.Nano() > 0.95e9 {
		return "with sleep", err
	}
	return "without sleep", err
}

func number(text string, base int) int {
	value, err := strconv.ParseInt(text, base, 0)
	if err != nil {
		panic(err)
	}
	return int(value)
}
