package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/storage/disk"
)

// suffer injects the fault s, waits for its duration, and repairs it. It returns when all nodes have caught up with the
// leader.
func (f *fleet) suffer(ctx context.Context, s strike, disks string) error {
	struck := f.nodes[s.node]
	if s.leader {
		var err error
		struck, err = f.leader(ctx)
		if err != nil {
			return err
		}
	}
	other := f.nodes[s.other]
	if other == struck { // the leader may be the node that was planned as the far end
		other = f.nodes[s.node]
	}
	if err := f.strike(ctx, s.kind, struck, other, disks); err != nil {
		return err
	}
	waited := sleep.For(ctx, s.lasts)
	if err := errors.Join(waited, f.heal(ctx, disks)); err != nil {
		return err
	}
	for _, n := range f.nodes {
		if err := f.catchUp(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// injectFault injects a fault of kind k into the node victim. Only the kind unlinked uses other.
func (f *fleet) strike(ctx context.Context, k kind, struck, other *node, disks string) error {
	var errs []error
	note := func(err error) { errs = append(errs, err) }
	switch k {
	case killed:
		note(struck.process.Kill())
	case killedAll:
		for _, n := range f.nodes {
			note(n.process.Kill())
		}
	case frozen:
		note(syscall.Kill(struck.process.PID(), syscall.SIGSTOP))
	case unlinked:
		note(errors.Join(struck.ignore(other.host()), other.ignore(struck.host())))
	case losesPackets:
		note(struck.filter("add", "rule", "inet", "faults", "lossy", "numgen", "random", "mod", "100", "<", "33", "drop"))
	case slowLink:
		note(struck.slowLink())
	case slowDisk:
		note(f.slow.disk(filepath.Join(disks, struck.name), slowWrites))
	case fullDisk:
		note(errors.Join(fill(filepath.Join(disks, struck.name, filler)), struck.process.Kill(), struck.process.Start(ctx)))
	case lostDisk:
		note(struck.process.Kill())
		lost, err := filepath.Glob(filepath.Join(disks, struck.name, "*"))
		note(err)
		for _, path := range lost {
			note(os.RemoveAll(path))
		}
	case alone, unreached, deaf, unheard:
		for _, n := range f.nodes {
			if n != struck && k != unheard {
				note(struck.ignore(n.host()))
			}
			if n != struck && k != deaf {
				note(n.ignore(struck.host()))
			}
		}
		if k == unreached {
			note(struck.ignore(customers))
		}
	}
	return errors.Join(errs...)
}

// heal removes all injected faults, and restarts the nodes that are not running.
func (f *fleet) heal(ctx context.Context, disks string) error {
	var errs []error
	for _, n := range f.nodes {
		errs = append(errs, n.filter("flush", "set", "inet", "faults", "cut"), n.filter("flush", "chain", "inet", "faults", "lossy"),
			n.queue("pfifo"), f.slow.disk(filepath.Join(disks, n.name), anyWrites))
		if err := os.Remove(filepath.Join(disks, n.name, filler)); !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
		}
		if !n.process.Ended() {
			errs = append(errs, syscall.Kill(n.process.PID(), syscall.SIGCONT))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, n := range f.nodes {
		if n.process.Ended() {
			errs = append(errs, n.process.Launch())
		}
	}
	for _, n := range f.nodes {
		errs = append(errs, n.process.Await(ctx))
	}
	return errors.Join(errs...)
}

func (n *node) host() string {
	host, _, _ := strings.Cut(n.process.Address, ":")
	return host
}

// ignore makes the node drop all packets from address.
func (n *node) ignore(address string) error {
	return n.filter("add", "element", "inet", "faults", "cut", "{", address, "}")
}

// filter runs nft in the node's network namespace, to change its packet filter.
func (n *node) filter(arguments ...string) error { return n.run("nft", arguments...) }

// run runs a command in the node's network namespace.
func (n *node) run(command string, arguments ...string) error {
	cmd := exec.Command("ip", append([]string{"netns", "exec", n.name, command}, arguments...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", cmd.Args, err, out)
	}
	return nil
}

// filler is the name of the file that fills a disk.
const filler = "filler"

// zeros is an endless io.Reader. It leaves the buffer unchanged, so a new buffer reads as zeros.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// fillDisk creates a file that takes up all free space on its disk. It preallocates most of the space, and writes only
// the last 4 MiB.
func fill(path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := preallocate(file, filepath.Dir(path)); err != nil {
		return fmt.Errorf("fill the disk: %w", err)
	}
	// Write until the disk is full. The wrapper hides the file's ReadFrom method, so that CopyBuffer uses the buffer.
	_, err = io.CopyBuffer(struct{ io.Writer }{file}, zeros{}, make([]byte, 1<<20))
	if !errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("fill the disk: %w", err)
	}
	return nil
}

// preallocate extends file over all free space in dir except for the last 4 MiB, and seeks to the file's end.
func preallocate(file *os.File, dir string) error {
	const leftFree = 4 << 20
	free, err := disk.FreeBytes(dir)
	if err != nil {
		return err
	}
	if free > leftFree {
		if err := disk.Allocate(file, free-leftFree); err != nil {
			return err
		}
	}
	_, err = file.Seek(0, io.SeekEnd)
	return err
}
