//go:build linux

package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// service configures one process of the application. It is passed to the process in a file.
type service struct {
	// Coordinators holds the addresses of the coordinators.
	Coordinators []string
	// Listen is the address at which the process accepts connections once it is ready.
	Listen    string
	Databases []database
	// Seed and Life determine the plans. Life is different for every start of a process in a run.
	Seed uint64
	Life int
	// Clients is the number of concurrent clients. They work until Commits transactions have committed. That count
	// starts at Before, the commits of the killed processes that this process replaces.
	Clients, Before, Commits int
	// History is the file to which the process writes its clients' plans and observations.
	History string
	// Lockless makes the process hide its row locks from the coordinator.
	Lockless  bool
	Isolation datasource.Isolation
	// Rising makes the process declare that balances go up, unlike the other processes.
	Rising bool
}

// entry is one line of the history file. It records a transaction that is about to begin, or that has ended.
type entry struct {
	Transaction
	Ended bool
	// Done is set in a separate entry, which reports that all clients of the process have ended.
	Done bool `json:",omitempty"`
	// Error is the error that the transaction's client received.
	Error string `json:",omitempty"`
}

// maxTransactions is the number of transactions that one process may begin.
const maxTransactions = 1_000_000

// serve runs the clients, and then serves the coordinator's phase-two requests until done is closed.
func (s service) serve(ctx context.Context, done <-chan struct{}) (err error) {
	log, err := os.OpenFile(s.History, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	if _, err := log.WriteString("\n"); err != nil { // ends a partial line, if the previous process was killed while writing it
		return err
	}
	c, err := client.Open(ctx, client.Config{Addresses: s.Coordinators, ApplicationID: "history"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(context.WithoutCancel(ctx))) }()
	var coordinator rm.Coordinator = c.RM()
	if s.Lockless {
		coordinator = lockless{coordinator}
	}
	clients := session{client: c, databases: s.Databases, isolation: s.Isolation, checksReads: s.Isolation != datasource.LockReads}
	counters := "account.balance"
	if s.Rising {
		counters += " up"
	}
	for _, d := range s.Databases {
		handle, err := datasource.Open(ctx, coordinator, datasource.Config{Driver: d.Driver, DSN: d.DSN, Counters: counters, Isolation: s.Isolation})
		if err != nil {
			return fmt.Errorf("%s: %w", d.Name, err)
		}
		defer handle.Close()
		clients.handles = append(clients.handles, handle)
	}
	if s.Listen != "" {
		ready, err := net.Listen("tcp", s.Listen)
		if err != nil {
			return err
		}
		defer ready.Close()
	}
	if err := s.work(ctx, &clients, log); err != nil {
		return err
	}
	if err := write(log, entry{Done: true}); err != nil {
		return err
	}
	<-done
	return nil
}

// work makes the clients execute plans until enough transactions have committed.
func (s service) work(ctx context.Context, clients *session, log io.Writer) error {
	var committed, begun atomic.Int64
	committed.Store(int64(s.Before))
	failures := make([]error, s.Clients)
	var all sync.WaitGroup
	for i := range s.Clients {
		all.Go(func() {
			p := planner{
				random:    rand.New(rand.NewPCG(s.Seed, uint64(s.Life*s.Clients+i))),
				databases: len(s.Databases), rising: s.Rising, pairs: clients.checksReads, next: int64((s.Life*s.Clients + i) * maxTransactions),
			}
			for committed.Load() < int64(s.Commits) && failures[i] == nil {
				if begun.Add(1) > maxTransactions {
					failures[i] = fmt.Errorf("%d of %d transactions committed after %d attempts", committed.Load(), s.Commits, maxTransactions)
					return
				}
				plan := p.plan(int(committed.Load()))
				started := entry{Transaction: Transaction{ID: plan.ID, Begin: now(), Steps: plan.steps(s.Databases)}}
				failures[i] = write(log, started)
				if failures[i] != nil {
					return
				}
				seen, err := clients.run(ctx, plan)
				ended := entry{Transaction: seen, Ended: true}
				if err != nil {
					ended.Error = err.Error()
				}
				if seen.Outcome == Committed {
					committed.Add(1)
				}
				failures[i] = write(log, ended)
			}
		})
	}
	all.Wait()
	return errors.Join(failures...)
}

// write writes an entry as one unbuffered line, so that it is not lost if the process is killed.
func write(log io.Writer, e entry) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	_, err = log.Write(append(line, '\n'))
	return err
}

// lockless wraps a coordinator, and removes the row locks from all branch registrations.
type lockless struct{ rm.Coordinator }

func (l lockless) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	r.LockKey = ""
	return l.Coordinator.RegisterBranch(ctx, r)
}

func (lockless) CheckLocks(context.Context, string, protocol.BranchType, string, string) error {
	return nil
}
