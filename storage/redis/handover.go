package redis

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	goredis "github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// A Java coordinator finds transactions by lists, one for each status, and those that
// are open in a sorted set. To keep a list in order costs Redis a walk through it at
// each step, so they are made when the last node of ours goes, and taken up, and
// removed, when the first one comes.

// allStatuses ends the statuses of Seata's lists.
const allStatuses = protocol.StatusStopRollbackOrRollbackRetry

// seataLists are the keys of those lists.
func (k keys) seataLists() []string {
	lists := []string{k.begun()}
	for status := protocol.StatusUnKnown; status <= allStatuses; status++ {
		lists = append(lists, k.status(status))
	}
	return lists
}

// errNotLast: another node has come while this one handed over.
var errNotLast = errors.New("another node writes meanwhile")

// whileLast calls f for one page after the other, as long as there are more and this node is
// the only one: another may start meanwhile, and goes on with what is there. Each page has a
// time of its own, so that what ends this is a Redis that does not answer, and not a
// great many transactions.
func (s *Store) whileLast(f func(ctx context.Context) (more bool, err error)) (last bool, err error) {
	page := func() (more bool, err error) {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		if err := s.node.Keep(ctx); err != nil {
			return false, err
		}
		if len(s.node.Nodes()) > 1 {
			return false, errNotLast
		}
		return f(ctx)
	}
	for more := true; more; {
		if more, err = page(); errors.Is(err, errNotLast) || errors.Is(err, ErrLeaseLost) {
			return false, nil
		} else if err != nil {
			return false, err
		}
	}
	return true, nil
}

// handOver gives the transactions Seata's form, and makes the lists.
func (s *Store) handOver() error {
	if n := s.Stats().Globals; n > scanPage {
		s.cfg.Logger.Info("writing the transactions in Seata's form for a Java coordinator, because this is the last server; killing it meanwhile loses none", "transactions", n)
	}
	if last, err := s.expandAll(); err != nil || !last {
		return err
	}
	if last, err := s.whileLast(s.removeLists); err != nil || !last {
		return err
	}
	after := ""
	_, err := s.whileLast(func(ctx context.Context) (more bool, err error) {
		reply, err := s.server.eval(ctx, handoverScript, s.keys.live(), s.planner.lease, s.planner.token, s.keys.prefix, after, strconv.Itoa(scanPage))
		if err != nil {
			return false, err
		}
		next, ok := reply.(string)
		if !ok {
			return true, nil // the lease ended meanwhile: the same page again, with the lease renewed
		}
		after = next
		return after != "", nil
	})
	return err
}

func (s *Store) removeLists(ctx context.Context) (more bool, err error) {
	return false, s.server.client.Load().Unlink(ctx, s.keys.seataLists()...).Err()
}

// adoptAll takes up what another program left under Seata's keys, and reports how many transactions that was.
func (s *Store) adoptAll(ctx context.Context) (found int, err error) {
	for status := protocol.StatusUnKnown; status <= allStatuses; status++ {
		n, err := s.takeUpList(ctx, s.keys.status(status))
		if found += n; err != nil {
			return found, fmt.Errorf("look for transactions that another program left: %w", err)
		}
	}
	if found > 0 {
		s.cfg.Logger.Info("took over transactions that another coordinator left", "transactions", found)
	}
	if _, err := s.removeLists(ctx); err != nil {
		return found, fmt.Errorf("remove Seata's lists of transactions: %w", err)
	}
	return found, nil
}

// list has a damaged transaction that another program left found when its record is corrected.
func (s *Store) list(ctx context.Context, x string) error {
	_, id, err := xid.Parse(x)
	if err != nil {
		return nil // load found none
	}
	pipe := s.server.client.Load().Pipeline()
	pipe.ZAddNX(ctx, s.keys.live(), goredis.Z{Member: member(id)})
	pipe.ZAddNX(ctx, s.keys.due(), goredis.Z{Member: member(id), Score: 1})
	_, err = pipe.Exec(ctx)
	return err
}

func (s *Store) takeUpList(ctx context.Context, list string) (found int, err error) {
	for first, length := 0, scanPage; length == scanPage; first += length {
		reply, err := s.server.eval(ctx, foreignScript, list, strconv.Itoa(first), strconv.Itoa(first+scanPage-1), s.keys.prefix)
		if err != nil {
			return found, err
		}
		page, _ := reply.([]any)
		if len(page) == 0 {
			return found, fmt.Errorf("%w: foreign.lua answered with %T", ErrDamaged, reply)
		}
		n, _ := page[0].(int64)
		length = int(n)
		for _, x := range page[1:] {
			x, _ := x.(string)
			_, _, err := s.load(ctx, x)
			if errors.Is(err, storage.ErrDamaged) {
				err = s.list(ctx, x)
			}
			if err != nil {
				return found, err
			}
			found++
		}
	}
	return found, nil
}
