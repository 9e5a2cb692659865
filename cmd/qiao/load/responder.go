package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

const (
	// recordBytes is roughly the size of the record that a real coordinator writes for one step.
	recordBytes = 150
	// logBytes is the size of the responder's file. The file is preallocated and reused as a ring, to imitate a log
	// that writes into preallocated segments.
	logBytes = 64 << 20
	// firstID gives XIDs and branch ids the length of real ones.
	firstID = 2612341069705662466
	// phaseTwoTimeout is how long a resource manager may take to respond to a phase-two request.
	phaseTwoTimeout = 15 * time.Second
)

// Responder is a dummy coordinator. Its throughput is the best that this machine can achieve for a coordinator's round
// trips and fsyncs.
//
// It uses the same protocol code as the real server, but has no state, no locks and no decisions. Like a durable
// coordinator, it responds to a begin, a registration or a commit only after a record of that step is on disk. All
// waiting records share one write and one fsync.
type Responder struct {
	file     *os.File
	branches int
	lastID   atomic.Int64
	records  atomic.Uint64

	mu      sync.Mutex
	waiting []step
	wake    chan struct{} // capacity 1
}

// step is a request and its prepared response, waiting for their record to be written. A step without a request stands
// for the end of a transaction, whose record no client waits for.
type step struct {
	conn     *rpc.Conn
	request  rpc.Request
	response protocol.Message
}

// NewResponder returns a Responder that writes its records to file. Since it keeps no state, it must be given the
// number of branches per transaction. It sends that many phase-two requests after each commit.
func NewResponder(file *os.File, branches int) (*Responder, error) {
	if _, err := file.WriteAt(make([]byte, logBytes), 0); err != nil {
		return nil, fmt.Errorf("make the file: %w", err)
	}
	r := &Responder{file: file, branches: branches, wake: make(chan struct{}, 1)}
	r.lastID.Store(firstID)
	return r, nil
}

// Records returns the number of records written so far.
func (r *Responder) Records() uint64 { return r.records.Load() }

// Serve handles connections until ctx ends, and then closes the listener and the connections.
func (r *Responder) Serve(ctx context.Context, listener net.Listener) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var running sync.WaitGroup
	running.Go(func() { cancel(r.writeLoop(ctx)) })
	stop := context.AfterFunc(ctx, func() { listener.Close() })
	defer stop()
	for {
		nc, err := listener.Accept()
		if err != nil {
			cancel(err)
			running.Wait()
			if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
				return cause
			}
			return nil
		}
		running.Go(func() {
			conn := rpc.New(nc, rpc.Options{Handler: r.handle})
			closeAtEnd := context.AfterFunc(ctx, func() { conn.Close(nil) })
			defer closeAtEnd()
			conn.Wait()
		})
	}
}

// handle builds the response to a request, and queues it until its record is written.
func (r *Responder) handle(conn *rpc.Conn, request rpc.Request) {
	ok := protocol.OK()
	s := step{conn: conn, request: request}
	switch request.Message.(type) {
	case *protocol.RegisterTM:
		s.response = &protocol.RegisterTMResult{Result: ok.Result, Identified: true, Version: protocol.SeataVersion}
	case *protocol.RegisterRM:
		s.response = &protocol.RegisterRMResult{Result: ok.Result, Identified: true, Version: protocol.SeataVersion}
	case *protocol.GlobalBegin:
		s.response = &protocol.GlobalBeginResult{TxResult: ok, XID: "127.0.0.1:8091:" + strconv.FormatInt(r.lastID.Add(1), 10)}
	case *protocol.BranchRegister:
		s.response = &protocol.BranchRegisterResult{TxResult: ok, BranchID: r.lastID.Add(1)}
	case *protocol.GlobalCommit:
		s.response = &protocol.GlobalCommitResult{TxResult: ok, Status: protocol.StatusCommitted}
	default:
		return // other requests are not supported
	}
	r.enqueue(s)
}

func (r *Responder) enqueue(s step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = append(r.waiting, s)
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// writeLoop is the log writer's loop. It writes and syncs one record for each waiting step, and then sends their responses.
func (r *Responder) writeLoop(ctx context.Context) error {
	var steps []step
	var records []byte
	var offset int64
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.wake:
		}
		r.mu.Lock()
		// Take the waiting steps, and reuse the previous slice for new steps.
		steps, r.waiting = r.waiting, steps[:0]
		r.mu.Unlock()
		if need := len(steps) * recordBytes; need > len(records) {
			records = make([]byte, need)
		}
		batch := records[:min(len(steps)*recordBytes, logBytes)]
		if offset+int64(len(batch)) > logBytes {
			offset = 0
		}
		if _, err := r.file.WriteAt(batch, offset); err != nil {
			return fmt.Errorf("write records: %w", err)
		}
		if err := syncData(r.file); err != nil {
			return fmt.Errorf("sync records: %w", err)
		}
		offset += int64(len(batch))
		r.records.Add(uint64(len(steps)))
		for _, s := range steps {
			r.respond(s)
		}
		clear(steps)
	}
}

// respond sends a step's response and, after a commit, the phase-two requests. Write errors are ignored: the
// connection is closed after such an error, and the load generator notices that.
func (r *Responder) respond(s step) {
	if s.response == nil {
		return
	}
	_ = s.conn.Reply(s.request, s.response, nil)
	if commit, ok := s.request.Message.(*protocol.GlobalCommit); ok {
		r.sendPhaseTwo(s.conn, commit.XID)
	}
}

// sendPhaseTwo sends the phase-two requests of a transaction. When all responses have arrived, it queues a single record for
// them, as the coordinator does.
func (r *Responder) sendPhaseTwo(conn *rpc.Conn, xid string) {
	pending := new(atomic.Int64)
	pending.Store(int64(r.branches))
	for range r.branches {
		conn.Go(&protocol.BranchCommit{BranchOrder: protocol.BranchOrder{
			XID: xid, BranchID: firstID, Type: protocol.TypeAT, ResourceID: Options{Mode: AT}.resourceID(),
		}}, phaseTwoTimeout, func(protocol.Message, error) {
			if pending.Add(-1) == 0 {
				r.enqueue(step{})
			}
		})
	}
}
