//go:build unix

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// waitTimeout is the timeout of every wait in this program.
const waitTimeout = 4 * time.Minute

// fleet manages the server processes of one cluster.
type fleet struct {
	nodes  []*node
	ports  child.Ports
	cgroup ioCgroup // throttles the nodes' disks; only set in a chaos run
	// storeFlags are the nodes' flags for the database or Redis that they share. Without them, the nodes form a cluster on
	// the embedded log. store is that server, if the fleet runs it.
	storeFlags []string
	store      *child.Process
}

type node struct {
	name    string
	process *child.Process
}

// clusterStatus is the part of a node's /cluster response that this program uses: the node's name, the leader's name, and
// how far the node has applied the log.
type clusterStatus struct {
	Node, Leader string
	Applied      uint64
}

// startFleet starts a cluster of three nodes on the loopback interface.
func startFleet(ctx context.Context, program, dir string, flags ...string) (*fleet, error) {
	f := &fleet{}
	for _, name := range []string{"a", "b", "c"} {
		address, err := f.ports.Free("127.0.0.1")
		if err != nil {
			return nil, errors.Join(err, f.stop())
		}
		f.add(name, address, dir)
	}
	return f, f.start(ctx, program, dir, flags...)
}

// add adds a node without starting it. logs is the directory for its log file.
func (f *fleet) add(name, address, logs string) *node {
	n := &node{name, &child.Process{
		Name: name, Address: address, Health: "/health", Log: filepath.Join(logs, name+".log"), Signal: syscall.SIGTERM,
	}}
	f.nodes = append(f.nodes, n)
	return n
}

// start launches the nodes, and waits until they have a leader.
func (f *fleet) start(ctx context.Context, program, dir string, flags ...string) error {
	if err := f.launch(ctx, program, dir, flags...); err != nil {
		return err
	}
	if _, err := f.leader(ctx); err != nil {
		return errors.Join(err, f.stop())
	}
	return nil
}

// launch runs program on all nodes. Each node keeps its data in a subdirectory of dir. If a node already has a command,
// such as "ip netns exec a", that command is used as a prefix.
func (f *fleet) launch(ctx context.Context, program, dir string, flags ...string) error {
	var list []string
	for _, n := range f.nodes {
		list = append(list, n.name+"="+n.process.Address)
	}
	for _, n := range f.nodes {
		store := []string{"--cluster-nodes", strings.Join(list, ","), "--cluster-node", n.name, "--data", filepath.Join(dir, n.name)}
		if f.storeFlags != nil {
			store = append([]string{"--listen", n.process.Address}, f.storeFlags...)
		}
		n.process.Command = slices.Concat(n.process.Command, []string{program, "server", "--retry-after", "200ms", "--retry-max", "1s"}, store, flags)
		if err := n.process.Start(ctx); err != nil {
			return errors.Join(err, f.stop())
		}
	}
	return nil
}

func (f *fleet) addresses() []string {
	var all []string
	for _, n := range f.nodes {
		all = append(all, n.process.Address)
	}
	return all
}

func (f *fleet) stop() error {
	var errs []error
	for _, n := range f.nodes {
		errs = append(errs, n.process.Stop())
	}
	if f.store != nil {
		errs = append(errs, f.crashStore())
	}
	f.ports.Release()
	return errors.Join(errs...)
}

// clusterStatus fetches the node's view of the cluster.
func (n *node) clusterStatus(ctx context.Context) (s clusterStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.process.Address+"/cluster", nil)
	if err != nil {
		return s, err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return s, err
	}
	defer answer.Body.Close()
	err = json.NewDecoder(answer.Body).Decode(&s)
	return s, err
}

// ready reports whether the node's /ready endpoint returns 200. In a rolling restart, the next node may then be
// stopped.
func (n *node) ready(ctx context.Context) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.process.Address+"/ready", nil)
	if err != nil {
		return false
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return false
	}
	return answer.Body.Close() == nil && answer.StatusCode == http.StatusOK
}

// leader waits until some node reports that it is the leader, and returns that node.
func (f *fleet) leader(ctx context.Context) (*node, error) {
	var found *node
	err := await(ctx, "no node leads", func() bool {
		for _, n := range f.nodes {
			if f.leads(ctx, n) {
				found = n
			}
		}
		return found != nil
	})
	return found, err
}

func (f *fleet) leads(ctx context.Context, n *node) bool {
	if f.storeFlags != nil {
		return n.electionGauge(ctx, "active")
	}
	s, err := n.clusterStatus(ctx)
	return err == nil && s.Leader == n.name
}

// takeDown takes the node out of service in the way that the -how flag names. It returns a function that brings the node
// back.
func (n *node) takeDown(method string) (restore func(context.Context) error, err error) {
	switch method {
	case "kill":
		return n.process.Start, n.process.Kill()
	case "stop", "roll":
		return n.process.Start, n.process.Stop()
	case "freeze":
		thaw := func(context.Context) error { return syscall.Kill(n.process.PID(), syscall.SIGCONT) }
		return thaw, syscall.Kill(n.process.PID(), syscall.SIGSTOP)
	default:
		return nil, fmt.Errorf("-how %s: want kill, stop, freeze or roll", method)
	}
}

// catchUp waits until n has applied all log entries that the leader had applied at the time of the call. On a shared
// store, it waits until n knows the active node.
func (f *fleet) catchUp(ctx context.Context, n *node) error {
	if f.storeFlags != nil {
		return await(ctx, "node "+n.name+" knows no active node", func() bool { return n.electionGauge(ctx, "has_active") })
	}
	var goal uint64
	err := await(ctx, "no node leads", func() bool {
		for _, other := range f.nodes {
			if s, err := other.clusterStatus(ctx); err == nil && s.Leader == other.name {
				goal = s.Applied
			}
		}
		return goal > 0
	})
	if err != nil {
		return err
	}
	return await(ctx, "node "+n.name+" does not catch up", func() bool {
		s, err := n.clusterStatus(ctx)
		return err == nil && s.Applied >= goal
	})
}

// awaitEmpty waits until no node has an open transaction or a lock.
func (f *fleet) awaitEmpty(ctx context.Context) error {
	left := ""
	err := await(ctx, "transactions or locks are left", func() bool {
		left = ""
		for _, n := range f.nodes {
			values, err := scrape.Fetch(ctx, "http://"+n.process.Address+"/metrics")
			if err != nil || values["qiao_store_transactions"] > 0 || values["qiao_store_locks"] > 0 {
				left += fmt.Sprintf("; node %s: %v transactions, %v locks, error %v", n.name,
					values["qiao_store_transactions"], values["qiao_store_locks"], err)
			}
		}
		return left == ""
	})
	if err != nil {
		return fmt.Errorf("%w%s", err, left)
	}
	return nil
}

// await polls done until it returns true. If waitTimeout passes or ctx ends first, it returns an error that starts with
// the text failure.
func await(ctx context.Context, failure string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for !done() {
		if err := sleep.For(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("%s: %w", failure, err)
		}
	}
	return nil
}
