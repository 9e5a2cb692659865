package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/settings"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
	"github.com/qiao-tx/qiao/storage/replica"
)

// copyNode is a cluster node that takes part in "qiao store copy" or "qiao store lend". A cluster's log can be read or
// written only with a majority of its nodes, so the nodes must communicate although their servers are stopped. A
// copyNode therefore runs the node's store, and listens on the server's address for connections from the other nodes.
type copyNode struct {
	*replica.Store
	listener   net.Listener
	goroutines sync.WaitGroup
}

// openCopyNode opens a node's store and starts to accept connections from the other nodes. cfg must have been completed
// by daemon.ForCluster. duty is the node's role: replica.Copy to run the copy, or replica.Lend to support it.
func openCopyNode(cfg *config.Config, duty replica.Duty, logger *slog.Logger) (*copyNode, error) {
	store, listener, err := daemon.OpenMember(cfg, duty, logger)
	if err != nil {
		return nil, err
	}
	m := &copyNode{Store: store, listener: listener}
	m.goroutines.Go(func() { m.accept(logger) })
	return m, nil
}

// accept calls serveConn in a new goroutine for each incoming connection, until the listener is closed.
func (m *copyNode) accept(logger *slog.Logger) {
	for {
		nc, err := m.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			logger.Warn("cannot take a connection", "error", err)
			time.Sleep(acceptPause)
			continue
		}
		m.goroutines.Go(func() { m.serveConn(nc, logger) })
	}
}

// serveConn passes a connection from another node to the store, and closes any other connection. It recognizes
// a node by the first byte that it sends.
func (m *copyNode) serveConn(nc net.Conn, logger *slog.Logger) {
	first := [1]byte{}
	_ = nc.SetReadDeadline(time.Now().Add(firstByteTimeout))
	_, err := nc.Read(first[:])
	isNode := err == nil && first[0] == replica.Opening[0]
	if !isNode {
		_ = nc.Close() // an ordinary client, which retries until a server is running
		return
	}
	if err := m.Serve(&peekedConn{Conn: nc, first: first[:]}); err != nil {
		logger.Warn("refused another node", "error", err)
	}
}

const (
	// acceptPause is the delay after a failed Accept, for example when the machine has run out of file descriptors.
	acceptPause = 100 * time.Millisecond
	// firstByteTimeout is how long a new connection has to send the first byte, which identifies it as a node.
	firstByteTimeout = 2 * time.Second
)

// peekedConn is a connection whose first byte has already been read. Read returns that byte again before the remaining
// data.
type peekedConn struct {
	net.Conn
	first []byte
}

func (c *peekedConn) Read(p []byte) (int, error) {
	if len(c.first) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.first)
	c.first = c.first[n:]
	return n, nil
}

// Close stops the node and waits for its goroutines. The store closes the connections that were passed to it.
func (m *copyNode) Close() error {
	err := errors.Join(m.listener.Close(), m.Store.Close())
	m.goroutines.Wait()
	return err
}

const (
	// leaderWaitCheckInterval is how long a copy waits for the cluster before it prints a message, and how often it checks for changes
	// after that.
	leaderWaitCheckInterval = 3 * time.Second
	// leaderWaitReminderInterval is how often an unchanged waiting message is repeated.
	leaderWaitReminderInterval = 15 * time.Second
)

// awaitLeadership waits until this node is the leader, which requires a majority of the cluster. The node then has every
// change that was ever acknowledged. While it waits, awaitLeadership writes the reason to log.
func (m *copyNode) awaitLeadership(ctx context.Context, log io.Writer) error {
	leadResult := make(chan error, 1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m.goroutines.Go(func() {
		_, err := m.Lead(ctx)
		leadResult <- err
	})

	lastMessage := ""
	lastPrintedAt := time.Now()
	tick := time.NewTicker(leaderWaitCheckInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-leadResult:
			return err
		case <-m.Failed():
			return m.Err()
		case now := <-tick.C:
			message := m.waitingMessage()
			if message != lastMessage || now.Sub(lastPrintedAt) >= leaderWaitReminderInterval {
				lastMessage = message
				lastPrintedAt = now
				fmt.Fprint(log, message)
			}
		}
	}
}

// waitingMessage returns a message that explains why this node is not the leader yet, and lists any unreachable nodes.
func (m *copyNode) waitingMessage() string {
	unreachable := m.Away()
	if len(unreachable) == 0 {
		return "waiting for the cluster to elect this node its leader; if that takes long, see the logs of the nodes that run qiao store lend\n"
	}
	var b strings.Builder
	b.WriteString("waiting for a majority of the cluster, and for all nodes if it is new; run qiao store lend on the others:\n")
	for _, name := range slices.Sorted(maps.Keys(unreachable)) {
		fmt.Fprintf(&b, "  node %s: %v\n", name, unreachable[name])
	}
	return b.String()
}

func newStoreLendCommand() *cobra.Command {
	var configFile string
	cmd := &cobra.Command{
		Use:   "lend",
		Short: "Serve this node's log while another node runs qiao store copy",
		Long: `lend takes the place of this node's server while qiao store copy runs on another node of
the cluster. The copy needs a majority of the nodes, because one node's log may lack the
latest changes, or have changes that were never acknowledged. The nodes that run lend
vote, and store the data that the copy writes. Transactions do not change meanwhile.

Stop this node's server, and run lend with the same flags, environment and configuration
file. lend exits when the copy has finished, or on Ctrl-C.`,
		Example: `  # on two of the nodes
  qiao store lend --config /etc/qiao.yaml

  # on the third
  qiao store copy --from dir:/var/lib/qiao.old --to /etc/qiao.yaml`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			loaded, err := config.Load(config.Sources{File: configFile, Environ: os.Environ(), Flags: givenFlags(cmd.Flags())})
			if err != nil {
				return err
			}
			if loaded.Cluster.Nodes == "" {
				return usageError{errors.New("this is the configuration of a single server (it has no cluster.nodes), whose store is copied without qiao store lend")}
			}
			logger, err := settings.NewLogger(&loaded.Config, new(slog.LevelVar))
			if err != nil {
				return err
			}
			return lend(cmd.Context(), loaded.Config, logger)
		},
	}
	addSettingFlags(cmd.Flags(), &configFile)
	return cmd
}

// lend runs this node in support of a copy on another node: it votes and stores log entries. It returns when the copy
// is done, the store fails or ctx ends.
func lend(ctx context.Context, cfg config.Config, logger *slog.Logger) (err error) {
	cfg, err = daemon.ForCluster(cfg, logger)
	if err != nil {
		return err
	}
	m, err := openCopyNode(&cfg, replica.Lend, logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	logger.Info("lending this node's log to a copy", "node", cfg.Cluster.Node, "address", cfg.Listen)
	select {
	case <-m.Returned():
		logger.Info("the copy is done")
		return nil
	case <-m.Failed():
		return m.Err()
	case <-ctx.Done():
		logger.Info("stopped before qiao store copy reported that it was finished")
		return ctx.Err()
	}
}
