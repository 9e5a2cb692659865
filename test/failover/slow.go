//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// slowLink delays the packets that the node sends. If the kernel lacks netem, it limits the bandwidth instead, so that
// packets queue up.
func (n *node) slowLink() error {
	if n.setQdisc("netem", "delay", "60ms", "40ms") == nil {
		return nil
	}
	return n.setQdisc("tbf", "rate", "500kbit", "burst", "8kb", "latency", "300ms")
}

// setQdisc sets the queueing discipline (qdisc) for the node's outgoing packets.
func (n *node) setQdisc(discipline ...string) error {
	return n.run("tc", append([]string{"qdisc", "replace", "dev", "eth0", "root"}, discipline...)...)
}

// ioCgroup is the path of a cgroup that contains all processes of a chaos run (the
// "lab"), and can limit their rate of disk writes. It is empty if no cgroup with an
// I/O controller is available. The slow-disk fault then has no effect.
type ioCgroup string

// Limits on disk writes per second, where 0 means no limit. Each sync of the log takes one or two writes.
const (
	unlimitedWrites = 0
	slowWrites      = 25
)

// newIOCgroup creates the cgroup, under cgroup v1 or v2. It returns "" if neither can throttle writes.
func newIOCgroup() ioCgroup {
	for _, root := range []string{"/sys/fs/cgroup/blkio", "/sys/fs/cgroup"} {
		group := filepath.Join(root, fmt.Sprint("qiao-chaos-", os.Getpid()))
		if os.Mkdir(group, 0o700) != nil {
			continue
		}
		for _, limit := range []string{"blkio.throttle.write_iops_device", "io.max"} {
			if _, err := os.Stat(filepath.Join(group, limit)); err == nil {
				return ioCgroup(group)
			}
		}
		_ = os.Remove(group) // the new group has no processes yet
	}
	return ""
}

// remove removes the cgroup. It retries until the lab's processes, which are killed with the lab, have exited.
func (s ioCgroup) remove(ctx context.Context) error {
	if s == "" {
		return nil
	}
	return await(ctx, "the control group "+string(s)+" has processes", func() bool { return os.Remove(string(s)) == nil })
}

// limitWrites limits the writes per second to the device that holds dir. It does nothing without a cgroup, or if dir is in
// memory.
func (s ioCgroup) limitWrites(dir string, writes int) error {
	var stat syscall.Stat_t
	if err := syscall.Stat(dir, &stat); err != nil {
		return err
	}
	inMemory := unix.Major(uint64(stat.Dev)) == 0 // major number 0 means tmpfs
	if s == "" || inMemory {
		return nil
	}
	device := fmt.Sprintf("%d:%d", unix.Major(uint64(stat.Dev)), unix.Minor(uint64(stat.Dev)))
	path := filepath.Join(string(s), "blkio.throttle.write_iops_device") // cgroup v1
	text := fmt.Sprint(device, " ", writes)
	if _, err := os.Stat(path); err != nil {
		path = filepath.Join(string(s), "io.max") // cgroup v2
		text = fmt.Sprint(device, " wiops=", writes)
		if writes == unlimitedWrites {
			text = device + " wiops=max"
		}
	}
	return os.WriteFile(path, []byte(text), 0)
}
