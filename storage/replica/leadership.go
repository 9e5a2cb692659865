package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/quorum"
	"github.com/qiao-tx/qiao/storage/shared"
)

// Leadership is the store while this node leads, in one term. It refuses everything with
// storage.ErrUnavailable once that is over, and answers from memory only as long as no other node can
// lead. Its Close does nothing: the Store outlives it.
type Leadership struct {
	shared.Reads // of what the node has applied, while it leads
	machine      *Machine
	term         *quorum.Leadership
	ended        chan struct{}
}

var _ storage.Queue = (*Leadership)(nil)

func newLeadership(m *Machine, term *quorum.Leadership) *Leadership {
	l := &Leadership{machine: m, term: term, ended: make(chan struct{})}
	l.Reads = func() (storage.Store, error) { return m.state, l.Check() }
	return l
}

// Term is the number of this leadership.
func (l *Leadership) Term() uint64 { return l.term.Term }

// Ended is closed when the leadership is over, which may be a while after another node was elected:
// Check tells at once.
func (l *Leadership) Ended() <-chan struct{} { return l.ended }

// Check answers nil if no other node can lead now: what the store remembers is authoritative. It is to be asked before
// anything leaves that does not follow from a Batch applied since.
func (l *Leadership) Check() error {
	if l.term.Holds(l.machine.host.Clock()) {
		return nil
	}
	return l.machine.host.Refusal()
}

// Apply implements storage.Store.
func (l *Leadership) Apply(ctx context.Context, b *storage.Batch) error {
	return shared.Apply(ctx, b, l.Submit)
}

// ReadsAtOnce implements storage.Store.
func (l *Leadership) ReadsAtOnce() bool { return true }

// Submit implements storage.Store.
func (l *Leadership) Submit(b *storage.Batch, done func(error)) error {
	r, err := l.request(b, done)
	if err == nil && !l.machine.host.Take(r) {
		err = l.machine.host.Refusal()
	}
	return err
}

// errSlow has callers wait for what they write.
var errSlow = errors.New("the log is behind")

// Enqueue implements storage.Queue. It refuses while another node may lead, as b would be lost. It refuses while the log is slow, too:
// those who ask then wait like all others, and nobody takes on more than the log can do.
func (l *Leadership) Enqueue(b *storage.Batch, done func(error)) error {
	switch m := l.machine; {
	case !l.term.Holds(time.Duration(m.now.Load())): // a moment ago, which is enough: what follows b is refused if b is lost
		return m.host.Refusal()
	case m.took.Load() > int64(slowAfter):
		return errSlow
	}
	r, err := l.request(b, done)
	if err == nil && !l.machine.host.Queue(r) {
		err = l.machine.host.Refusal()
	}
	return err
}

// request is a batch on its way to the loop, unless it is refused already.
func (l *Leadership) request(b *storage.Batch, done func(error)) (*Request, error) {
	if b.Revision == 0 && len(b.Notes) == 0 || len(b.Add) > 0 {
		if err := l.machine.checkSpace(b); err != nil {
			return nil, err
		}
	}
	// A lock conflict is common and needs no entry. It is checked again when the entry is applied.
	if len(b.Add) > 0 || len(b.Notes) > 0 && b.XID != "" {
		if err := l.machine.state.Check(b); err != nil {
			if stale := l.Check(); stale != nil {
				return nil, stale
			}
			return nil, err
		}
	}
	return newRequest(l, b, done)
}

// Stats implements storage.Store.
func (l *Leadership) Stats() storage.Stats { return l.machine.Stats() }

// Close implements storage.Store; it does nothing.
func (l *Leadership) Close() error { return nil }

// notLeading is the error of a store that cannot answer now.
func (s *Store) notLeading() error {
	if err := s.Err(); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrUnavailable, err)
	}
	if s.closed.Load() {
		return storage.ErrClosed
	}
	switch leader, _ := s.Leader(); {
	case leader.Name == "":
		return fmt.Errorf("%w: the cluster has no leader now; ask again", storage.ErrUnavailable)
	case leader.Name == s.config.Cluster.Self:
		return fmt.Errorf("%w: no majority of the cluster has answered this node lately, so another may lead by now; ask again", storage.ErrUnavailable)
	default:
		return fmt.Errorf("%w: this node does not lead the cluster; node %s at %s does", storage.ErrUnavailable, leader.Name, leader.Address)
	}
}
