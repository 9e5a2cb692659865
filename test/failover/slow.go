package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// slowLink delays what the node sends. Where the kernel has no netem, the link gets so narrow that messages queue.
func (n *node) slowLink() error {
	if n.queue("netem", "delay", "60ms", "40ms") == nil {
		return nil
	}
	return n.queue("tbf", "rate", "500kbit", "burst", "8kb", "latency", "300ms")
}

// queue says how packets leave the node.
func (n *node) queue(discipline ...string) error {
	return n.run("tc", append([]string{"qdisc", "replace", "dev", "eth0", "root"}, discipline...)...)
}

// slowness is a control group of the kernel with all processes of a lab, which bounds how often they write to a disk. It is
// empty where there is none for disks, and in the lab disks are never slow then.
type slowness string

// Writes a second. Each sync of the log is one, or two.
const (
	anyWrites  = 0
	slowWrites = 25
)

// newSlowness makes the group, in the first or the second version of the kernel's hierarchy.
func newSlowness() slowness {
	for _, root := range []string{"/sys/fs/cgroup/blkio", "/sys/fs/cgroup"} {
		group := filepath.Join(root, fmt.Sprint("qiao-chaos-", os.Getpid()))
		if os.Mkdir(group, 0o700) != nil {
			continue
		}
		for _, limit := range []string{"blkio.throttle.write_iops_device", "io.max"} {
			if _, err := os.Stat(filepath.Join(group, limit)); err == nil {
				return slowness(group)
			}
		}
		_ = os.Remove(group) // it is empty
	}
	return ""
}

// end removes the group when its last process has ended, which was killed with the lab.
func (s slowness) end(ctx context.Context) error {
	if s == "" {
		return nil
	}
	return await(ctx, "the control group "+string(s)+" has processes", func() bool { return os.Remove(string(s)) == nil })
}

// disk bounds the writes a second to the disk with a directory.
func (s slowness) disk(dir string, writes int) error {
	var stat syscall.Stat_t
	if err := syscall.Stat(dir, &stat); err != nil || s == "" || unix.Major(uint64(stat.Dev)) == 0 { // the last is memory
		return err
	}
	device := fmt.Sprintf("%d:%d", unix.Major(uint64(stat.Dev)), unix.Minor(uint64(stat.Dev)))
	path, text := filepath.Join(string(s), "blkio.throttle.write_iops_device"), fmt.Sprint(device, " ", writes)
	if _, err := os.Stat(path); err != nil {
		path, text = filepath.Join(string(s), "io.max"), fmt.Sprint(device, " wiops=", writes)
		if writes == anyWrites {
			text = device + " wiops=max"
		}
	}
	return os.WriteFile(path, []byte(text), 0)
}
