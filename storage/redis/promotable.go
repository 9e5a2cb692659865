package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// This file makes a write wait until every replica that Redis Sentinel could promote
// has it, so that a failover cannot lose the write. It needs two sources. The
// primary's INFO shows how far each replica has come. A survey, one round of
// questions to the sentinels, shows which server is the primary and which replicas
// are up.

// errReplaced reports a write to a primary that the sentinels have replaced. The old primary keeps accepting writes for
// a few seconds.
var errReplaced = errors.New("the sentinels have promoted another node")

// replication is a primary's parsed reply to INFO replication.
type replication struct {
	// id names the stream of writes to which the offsets refer. It changes with a restart or a promotion.
	id     string
	offset int64
	// acknowledged maps the address of each connected replica to the offset that it has confirmed.
	acknowledged map[string]int64
}

func parseReplication(info *goredis.StringCmd) (replication, error) {
	text, err := info.Result()
	if err != nil {
		return replication{}, err
	}
	fields := infoFields(text)
	if fields["role"] != "master" {
		return replication{}, errReplaced
	}
	r := replication{id: fields["master_replid"], acknowledged: make(map[string]int64)}
	r.offset, err = strconv.ParseInt(fields["master_repl_offset"], 10, 64)
	if err != nil {
		return replication{}, fmt.Errorf("master_repl_offset in the answer to INFO: %w", err)
	}
	for i := 0; fields["slave"+strconv.Itoa(i)] != ""; i++ {
		replica := make(map[string]string)
		for pair := range strings.SplitSeq(fields["slave"+strconv.Itoa(i)], ",") {
			name, value, _ := strings.Cut(pair, "=")
			replica[name] = value
		}
		if replica["state"] == "online" && isServer(replica) {
			r.acknowledged[addressIn(replica)], _ = strconv.ParseInt(replica["offset"], 10, 64)
		}
	}
	return r, nil
}

// has reports whether a replica has confirmed all writes up to an offset.
func (r replication) has(replica string, offset int64) bool {
	acknowledged, connected := r.acknowledged[replica]
	return connected && acknowledged >= offset
}

// queueWaitForPromotable implements awaitReplicas for Config.WaitAllReplicas. It
// adds the wait to pipe. The caller sends the pipeline, and then calls
// checkReplicas, which returns nil if the writes are safe.
//
// WAIT only counts replicas, but the safety of a failover depends on which replicas have a write. So WAIT is only used
// to wait, and INFO then shows which replicas have confirmed the offset of the pipeline's writes.
func (s *Store) queueWaitForPromotable(ctx context.Context, c *goredis.Client, pipe goredis.Pipeliner) (checkReplicas func() error) {
	before := pipe.Info(ctx, "replication")
	wrote, _ := s.queueWait(ctx, pipe, max(1, s.server.sentinels.last.Load().replicasUp()))
	after := pipe.Info(ctx, "replication")
	deadline := time.Now().Add(s.cfg.WaitTimeout)
	return func() error {
		written, err := parseReplication(before)
		if wrote.Err() != nil {
			return wrote.Err()
		}
		if err != nil {
			return err
		}
		for attempt := 0; ; attempt++ {
			err := s.checkPromotable(ctx, c, written, after)
			if errors.Is(err, errReplaced) {
				s.server.relocate(ctx, c) // Look for the new primary.
				return err
			}
			if err == nil {
				return nil
			}
			// Poll until the deadline, because WAIT returns too early if it has counted a replica that the last survey
			// did not expect.
			if time.Now().After(deadline) {
				return err
			}
			if sleep.For(ctx, backoff.Delay(attempt, time.Millisecond, 100*time.Millisecond)) != nil {
				return err
			}
			after = c.Info(ctx, "replication")
		}
	}
}

// checkPromotable returns nil if every replica that the sentinels could promote has the writes up to written.
//
// If all replicas have the writes, the last survey of the sentinels is enough, however old it is. To continue without a
// replica, the sentinels must report it as down after the write. An older report could be about a replica that has
// since returned and been promoted.
func (s *Store) checkPromotable(ctx context.Context, c *goredis.Client, written replication, info *goredis.StringCmd) error {
	now, err := parseReplication(info)
	if err != nil {
		return err
	}
	if now.id != written.id {
		return errors.New("the primary was restarted")
	}
	primary := c.Options().Addr
	last := s.server.sentinels.last.Load()
	allKnownAndUp := last.replicasUp() == len(last.up) && len(now.acknowledged) == len(last.up)
	if allKnownAndUp && last.check(primary, written.offset, now) == nil {
		return nil
	}
	fresh, err := s.server.sentinels.survey(ctx)
	if err != nil {
		return err
	}
	return fresh.check(primary, written.offset, now)
}

// check returns nil if the writes to a primary up to an offset are on every replica that is not down, and on at least one.
// That includes connected replicas that the sentinels are about to discover.
func (s *survey) check(primary string, offset int64, now replication) error {
	if primary != s.primary {
		return errReplaced
	}
	up := maps.Clone(s.up)
	for replica := range now.acknowledged {
		if _, known := up[replica]; !known {
			up[replica] = true
		}
	}
	var behind []string
	for replica := range up {
		if up[replica] && !now.has(replica, offset) {
			behind = append(behind, replica)
		}
	}
	if len(behind) > 0 {
		slices.Sort(behind)
		return fmt.Errorf("the sentinels could promote %s, which has not confirmed the write; that is normal during a fail-over, "+
			"and just after a node has died or returned; if it lasts, let that node replicate from %s, or stop it",
			strings.Join(behind, " or "), primary)
	}
	if s.replicasUp() == 0 {
		return errors.New("the sentinels reach no replica; start one")
	}
	return nil
}
