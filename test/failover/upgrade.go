//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/supported"
)

// upgradeAll tests an upgrade under load from the version o.upgradeFrom to the current binary. It first upgrades a cluster,
// one node at a time, and then a standalone server. No request may fail.
func upgradeAll(ctx context.Context, o options, dir string, say func(string, ...any)) error {
	old, err := buildCommit(ctx, o.upgradeFrom, dir)
	if err != nil {
		return err
	}
	for _, deployment := range []struct {
		name  string
		start func(ctx context.Context, program, dir string, flags ...string) (*fleet, error)
	}{{"a cluster", startFleet}, {"a server alone", startAlone}} {
		began := time.Now()
		tally, err := upgrade(ctx, o, old, filepath.Join(dir, deployment.name), deployment.start, say)
		if err != nil {
			return fmt.Errorf("upgrade %s from %s: %w", deployment.name, o.upgradeFrom, err)
		}
		say("%s was upgraded from %s under %d callers in %v: %v", deployment.name, o.upgradeFrom, o.callers, time.Since(began).Round(time.Second), tally)
	}
	return nil
}

// buildCommit builds qiao at a git commit, and returns the path of the binary. If commit is already the path of a file,
// it returns that path.
func buildCommit(ctx context.Context, commit, dir string) (program string, err error) {
	if info, err := os.Stat(commit); err == nil && !info.IsDir() {
		return commit, nil
	}
	tree, err := supported.Checkout(ctx, ".", commit)
	if err != nil {
		return "", err
	}
	program = filepath.Join(dir, "qiao-"+commit)
	out, err := exec.CommandContext(ctx, "go", "-C", tree, "build", "-buildvcs=false", "-o", program, "./cmd/qiao").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("build commit %s: %w\n%s", commit, err, out)
	}
	return program, nil
}

// startAlone starts a standalone server, as a fleet of one.
func startAlone(ctx context.Context, program, dir string, flags ...string) (*fleet, error) {
	f := &fleet{}
	address, err := f.ports.Free("127.0.0.1")
	if err != nil {
		return nil, errors.Join(err, f.stop())
	}
	n := &node{"alone", &child.Process{
		Name: "alone", Address: address, Health: "/health", Log: filepath.Join(dir, "alone.log"), Signal: syscall.SIGTERM,
		Command: append([]string{program, "server", "--listen", address, "--data", filepath.Join(dir, "alone"), "--retry-after", "200ms", "--retry-max", "1s"}, flags...),
	}}
	f.nodes = []*node{n}
	if err := n.process.Start(ctx); err != nil {
		return nil, errors.Join(err, f.stop())
	}
	return f, nil
}

// upgrade starts a deployment with the binary old, and restarts each node in turn with o.program while callers are
// running.
func upgrade(ctx context.Context, o options, old, dir string, start func(ctx context.Context, program, dir string, flags ...string) (*fleet, error), say func(string, ...any)) (t outcomeCounts, err error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return t, err
	}
	f, err := start(ctx, old, dir)
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, f.stop()) }()
	l, err := startLoad(ctx, f.addresses(), o.callers, longTxTimeout)
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, l.stop()) }()
	if err := l.awaitProgress(ctx); err != nil {
		return t, err
	}
	for _, n := range f.nodes {
		l.takeLongestGap() // resets the measurement
		if err := n.process.Stop(); err != nil {
			return t, err
		}
		n.process.Command[0] = o.program
		if err := n.process.Start(ctx); err != nil {
			return t, err
		}
		if err := await(ctx, "node "+n.name+" is not ready", func() bool { return n.ready(ctx) }); err != nil {
			return t, err
		}
		if err := l.awaitProgress(ctx); err != nil {
			return t, err
		}
		say("node %s has the new program; the longest time in which no transaction was begun is %v", n.name, l.takeLongestGap().Round(time.Millisecond))
	}
	l.stopCallers()
	if err := f.awaitEmpty(ctx); err != nil {
		return t, err
	}
	t, err = l.check(ctx)
	if len(t.failed) > 0 {
		err = errors.Join(err, fmt.Errorf("requests failed: %v", t.failed))
	}
	return t, err
}

// awaitProgress waits until at least 200 more transactions have begun, so that all callers are busy with a transaction.
func (l *load) awaitProgress(ctx context.Context) error {
	for range 200 {
		if _, err := l.begunAfter(ctx, time.Now()); err != nil {
			return err
		}
	}
	return nil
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
