package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// node is a child process that runs serveNode.
type node struct {
	name, address string
	cmd           *exec.Cmd
	stdin         io.Writer
	stdout        io.Reader
}

// startCluster starts three nodes. If it fails, it still returns the nodes that it has started, and the caller must
// stop them.
func startCluster(dir, profileDir string) ([]*node, error) {
	nodes := []*node{{name: "a"}, {name: "b"}, {name: "c"}}
	var members []string
	for _, n := range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		n.address = l.Addr().String()
		_ = l.Close()
		members = append(members, n.name+"="+n.address)
	}
	for i, n := range nodes {
		n.cmd = exec.Command(os.Args[0], nodeCommand, profileDir, "QIAO_DATA="+filepath.Join(dir, n.name),
			"QIAO_CLUSTER_NODES="+strings.Join(members, ","), "QIAO_CLUSTER_NODE="+n.name)
		n.cmd.Stderr = os.Stderr
		var inErr, outErr error
		n.stdin, inErr = n.cmd.StdinPipe()
		n.stdout, outErr = n.cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr, n.cmd.Start()); err != nil {
			return nodes[:i], err
		}
	}
	return nodes, nil
}

func (n *node) stop() {
	_ = n.cmd.Process.Kill()
	_ = n.cmd.Wait()
}

// toggleProfiles makes the node start profiling, or stop and save its profiles. It waits for the node's
// acknowledgement.
func (n *node) toggleProfiles() error {
	command := []byte{'\n'}
	if _, err := n.stdin.Write(command); err != nil {
		return err
	}
	_, err := n.stdout.Read(command)
	return err
}

// findLeader returns the index of the leader, once two polls in a row have named the same node. It waits because a new
// cluster adds its members one by one.
func findLeader(ctx context.Context, nodes []*node) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	client := http.Client{Timeout: 5 * time.Second}
	last := -1 // the leader's index in the previous poll
	for {
		select {
		case <-ctx.Done():
			return 0, fmt.Errorf("wait for a leader: %w", ctx.Err())
		case <-time.After(2 * time.Second):
		}
		var status struct{ Leader string }
		if response, err := client.Get("http://" + nodes[0].address + "/cluster"); err == nil {
			_ = json.NewDecoder(response.Body).Decode(&status)
			_ = response.Body.Close()
		}
		leaderIndex := slices.IndexFunc(nodes, func(n *node) bool { return n.name == status.Leader })
		if leaderIndex >= 0 && leaderIndex == last {
			return leaderIndex, nil
		}
		last = leaderIndex
	}
}

// ioCounters returns the kernel's I/O counters of the leader and a follower, in bytes.
func ioCounters(leader, follower *node) (map[string]float64, error) {
	counts := make(map[string]float64)
	for role, n := range map[string]*node{"leader": leader, "follower": follower} {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.cmd.Process.Pid))
		if err != nil {
			return nil, fmt.Errorf("this benchmark needs Linux's I/O accounting: %w", err)
		}
		for field, name := range map[string]string{
			"rchar:": "read from sockets and files", "wchar:": "written to sockets and files", "write_bytes:": "to disk",
		} {
			var count float64
			_, rest, _ := strings.Cut(string(text), field)
			if _, err := fmt.Sscan(rest, &count); err != nil {
				return nil, err
			}
			counts[role+": "+name] = count
		}
	}
	return counts, nil
}
