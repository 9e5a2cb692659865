package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// chaos is a run in which a plan strikes a cluster while shops of all modes keep books on their databases.
type chaos struct {
	Seed           uint64
	Nodes, Strikes int
	Modes          []string
	// Program is qiao: the servers, and the services of the shops.
	Program string
	// Dir keeps the logs, and after a failure all that the run had.
	Dir string
	// Slow can make disks slow.
	Slow slowness
}

// labVariable has the description of a run for the process that carries it out, in networks of its own.
const labVariable = "FAILOVER_LAB"

// run carries the plan out in a lab: each node in a network of its own, all of them behind one bridge, and each with a
// small disk in memory. Nothing in the lab reaches anything outside, and all of it is gone with its last process, however
// that ends.
func (c chaos) run(ctx context.Context, out io.Writer) (err error) {
	if c.Nodes < 2 || c.Nodes > len(names) {
		return fmt.Errorf("-nodes %d: want 2 to %d", c.Nodes, len(names))
	}
	for _, mode := range c.Modes {
		if _, err := service.ParseMode(mode); err != nil {
			return fmt.Errorf("-modes: %w", err)
		}
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	c.Slow = newSlowness()
	defer func() { err = errors.Join(err, c.Slow.end(context.WithoutCancel(ctx))) }()
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, program)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // so that it ends what it has started
	cmd.WaitDelay = patience
	cmd.Env = append(os.Environ(), labVariable+"="+string(text), "TMPDIR="+c.disks())
	cmd.Stdout, cmd.Stderr = out, out
	return child.IsolatedBy(c.lab(), cmd)
}

// disks has the data of all programs of the lab.
func (c chaos) disks() string { return filepath.Join(c.Dir, "disks") }

func addressOf(node int) string { return fmt.Sprint("192.0.2.", 11+node) }

// customers is the address of all that is no node.
const customers = "192.0.2.1"

// lab is a shell script that makes the lab.
func (c chaos) lab() string {
	var script strings.Builder
	add := func(format string, args ...any) { fmt.Fprintf(&script, format+" || exit 125\n", args...) }
	script.WriteString("PATH=$PATH:/usr/sbin:/sbin\nexport PATH\n")
	add("mount --make-rprivate / && mount -t tmpfs tmpfs /run && mkdir /run/netns")
	add("mkdir -p '%[1]s' && mount -t tmpfs -o mode=700 tmpfs '%[1]s'", c.disks())
	add("ip link set lo up && ip link add hub type bridge && ip addr add %s/24 dev hub && ip link set hub up", customers)
	if c.Slow != "" {
		add("echo $$ >'%s/cgroup.procs'", c.Slow)
	}
	for i := range c.Nodes {
		name := names[i]
		add("mkdir '%[1]s/%[2]s'", c.disks(), name)
		// A disk of its own, whose writes can be slow; or memory, where there are no such devices.
		add("{ truncate -s %[3]dM /run/%[2]s.disk && mkfs.ext4 -q -m 0 /run/%[2]s.disk && mount -o loop,discard /run/%[2]s.disk '%[1]s/%[2]s' && chmod 700 '%[1]s/%[2]s'; } 2>/dev/null || "+
			"mount -t tmpfs -o mode=700,size=%[3]dm tmpfs '%[1]s/%[2]s'", c.disks(), name, diskMiB)
		add("ip netns add %[1]s && ip link add to-%[1]s type veth peer name eth0 netns %[1]s && ip link set to-%[1]s master hub up", name)
		add("ip -n %[1]s addr add %[2]s/24 dev eth0 && ip -n %[1]s link set eth0 up && ip -n %[1]s link set lo up", name, addressOf(i))
		add("ip netns exec %s nft 'table inet faults { set cut { type ipv4_addr; }; "+
			"chain cut { type filter hook input priority 0; ip saddr @cut drop; }; chain lossy { type filter hook input priority 1; }; }'", name)
	}
	script.WriteString("exec \"$@\"\n")
	return script.String()
}

// diskMiB is the size of a node's disk.
const diskMiB = 512

// inLab is the life of the process in the lab.
func inLab(text string) (code int) {
	var c chaos
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := json.Unmarshal([]byte(text), &c)
	if err == nil {
		err = c.strikeAll(ctx)
	}
	if err == nil {
		return 0
	}
	fmt.Println("failed:", err)
	if ctx.Err() == nil {
		kept := os.CopyFS(filepath.Join(c.Dir, "kept"), os.DirFS(c.disks()))
		fmt.Println("what the programs had is kept in", filepath.Join(c.Dir, "kept"), kept)
	}
	return 1
}

// strikeAll starts the cluster and the shops, carries out the plan, and checks the books.
func (c chaos) strikeAll(ctx context.Context) (err error) {
	began := time.Now()
	var telling sync.Mutex
	say := func(format string, args ...any) {
		telling.Lock()
		defer telling.Unlock()
		fmt.Printf("%4.0f s  %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	say("seed %d: %d strikes on %d nodes", c.Seed, c.Strikes, c.Nodes)
	f := &fleet{slow: c.Slow}
	for i := range c.Nodes {
		n := f.add(names[i], addressOf(i)+":8091", c.Dir)
		n.process.Command = []string{"ip", "netns", "exec", n.name}
	}
	if err := f.start(ctx, c.Program, c.disks(), "--insecure-listen"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.stop()) }()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	closing := make(chan struct{})
	books := make([]bytes.Buffer, len(c.Modes))
	failures := make([]error, len(c.Modes))
	var shops, opening sync.WaitGroup
	for i, mode := range c.Modes {
		opening.Add(1)
		opened := sync.OnceFunc(opening.Done)
		shops.Go(func() {
			defer opened() // also after a failure
			failures[i] = play.RunCrowd(ctx, play.Crowd{
				Orders: maxOrders, Customers: 2, Pause: 50 * time.Millisecond, Mode: service.Mode(mode), Coordinators: f.addresses(), Until: closing, Opened: opened,
				Programs: play.Programs{Go: []string{c.Program, "child", "shop"}}, Out: &books[i],
			})
			if failures[i] != nil {
				cancel(fmt.Errorf("the shop in mode %s: %w", mode, failures[i]))
			}
		})
	}
	opening.Wait()
	for i, s := range planOf(c.Seed, c.Nodes, c.Strikes) {
		say("%2d  %v", i+1, s)
		if err = f.suffer(ctx, s, c.disks()); err != nil {
			err = fmt.Errorf("strike %d (%v): %w", i+1, s, err)
			cancel(err)
			break
		}
	}
	close(closing)
	say("the cluster has peace; the shops close, and their transactions end")
	shops.Wait()
	for i, mode := range c.Modes {
		fmt.Printf("\nthe shop in mode %s:%s", mode, lastAccount(books[i].String()))
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return f.awaitEmpty(ctx)
}

// maxOrders bounds what a shop sells.
const maxOrders = 100_000

// lastAccount is what a shop says at the end.
func lastAccount(said string) string {
	if i := strings.LastIndex(said, "\n\n  orders"); i >= 0 {
		return said[i+1:]
	}
	return " " + said
}
