//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/qiao-tx/qiao/internal/child"
)

// changeMembers grows a cluster from one node to three and shrinks it to one again, under load. It uses the same
// commands as an operator. No request may fail.
func changeMembers(ctx context.Context, o options, dir string, say func(string, ...any)) (t outcomeCounts, err error) {
	f, err := startFirst(ctx, o.program, dir, o.serverFlags)
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, f.stop()) }()
	l, err := startLoad(ctx, f.addresses(), o.callers, longTxTimeout)
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, l.stop()) }()
	a := f.nodes[0]
	b := f.nodes[1]
	c := f.nodes[2]
	join := func(n *node) func() error {
		return func() error {
			if err := n.process.Start(ctx); err != nil {
				return err
			}
			return a.cluster(ctx, "add", n.name+"="+n.process.Address)
		}
	}
	leave := func(n, asked *node) func() error {
		return func() error { return errors.Join(asked.cluster(ctx, "remove", n.name), n.process.Stop()) }
	}
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"b joins", join(b)}, {"c joins", join(c)},
		{"b leads", func() error { return c.cluster(ctx, "transfer", b.name) }},
		{"the leader leaves", leave(b, b)}, {"a leaves", leave(a, c)},
	} {
		if err := l.awaitProgress(ctx); err != nil {
			return t, err
		}
		if err := step.do(); err != nil {
			return t, fmt.Errorf("%s: %w", step.name, err)
		}
		say("%s", step.name)
	}
	if err := l.awaitProgress(ctx); err != nil {
		return t, err
	}
	l.stopCallers()
	if err := (&fleet{nodes: []*node{c}}).awaitEmpty(ctx); err != nil {
		return t, err
	}
	t, err = l.check(ctx)
	if len(t.failed) > 0 {
		err = errors.Join(err, fmt.Errorf("requests failed: %v", t.failed))
	}
	return t, err
}

// startFirst configures three nodes and starts only the first, as a cluster of one. The other two are configured to
// join it later.
func startFirst(ctx context.Context, program, dir string, flags []string) (*fleet, error) {
	f := &fleet{}
	var list []string
	for _, name := range []string{"a", "b", "c"} {
		address, err := f.ports.Free("127.0.0.1")
		if err != nil {
			return nil, errors.Join(err, f.stop())
		}
		list = append(list, name+"="+address)
		f.nodes = append(f.nodes, &node{name, &child.Process{
			Name: name, Address: address, Health: "/health", Log: filepath.Join(dir, name+".log"), Signal: syscall.SIGTERM,
			Command: append([]string{program, "server", "--cluster-nodes", strings.Join(list, ","), "--cluster-node", name,
				"--data", filepath.Join(dir, name), "--retry-after", "200ms", "--retry-max", "1s"}, flags...),
		}})
	}
	if err := f.nodes[0].process.Start(ctx); err != nil {
		return nil, errors.Join(err, f.stop())
	}
	return f, nil
}

// cluster runs "qiao cluster" with the given arguments against this node.
func (n *node) cluster(ctx context.Context, args ...string) error {
	cmdArgs := slices.Concat([]string{"cluster"}, args, []string{"--server", n.process.Address})
	cmd := exec.CommandContext(ctx, n.process.Command[0], cmdArgs...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", args, err, out)
	}
	return nil
}
