package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/storage"
)

// waitsForReplicas reports whether a write counts only once replicas have it.
func (cfg *Config) waitsForReplicas() bool { return cfg.WaitReplicas > 0 || cfg.WaitAllReplicas }

// awaitReplicas appends a wait for replicas to a pipeline of c, if the configuration requires it. Call checkReplicas
// after the pipeline has been sent. It returns nil if enough replicas have the pipeline's writes. For resent Batches,
// that includes the writes of the earlier attempt.
func (s *Store) awaitReplicas(ctx context.Context, c *goredis.Client, pipe goredis.Pipeliner) (checkReplicas func() error) {
	if !s.cfg.waitsForReplicas() {
		return func() error { return nil }
	}
	if s.cfg.WaitAllReplicas {
		check := s.queueWaitForPromotable(ctx, c, pipe)
		return func() error {
			if err := check(); err != nil {
				return fmt.Errorf("%w: written, but a fail-over could lose it (store.redis.wait-replicas): %w", storage.ErrUnknown, err)
			}
			return nil
		}
	}
	wrote, waited := s.queueWait(ctx, pipe, s.cfg.WaitReplicas)
	return func() error {
		n, err := waited.Result()
		if err := cmp.Or(wrote.Err(), err); err != nil {
			return fmt.Errorf("%w: written, but it is not known which replicas have it: %w", storage.ErrUnknown, err)
		}
		if n < int64(s.cfg.WaitReplicas) {
			return fmt.Errorf("%w: written, but after %v only %d replicas have it, not %d (store.redis.wait-replicas)",
				storage.ErrUnknown, s.cfg.WaitTimeout, n, s.cfg.WaitReplicas)
		}
		return nil
	}
}

// queueWait adds a WAIT to a pipeline. Redis waits only for the writes of the same connection, so a write precedes it.
func (s *Store) queueWait(ctx context.Context, pipe goredis.Pipeliner, replicas int) (wrote *goredis.Cmd, waited *goredis.IntCmd) {
	wrote = confirmScript.call(ctx, s.keys.confirmed(), nil)
	waited = goredis.NewIntCmd(ctx, "WAIT", replicas, s.cfg.WaitTimeout.Milliseconds())
	_ = pipe.BatchProcess(ctx, wrote, waited) // only queues
	return wrote, waited
}

// firstProbeWait is how long Open waits for the first test write. Until that succeeds, the store is not ready.
const firstProbeWait = time.Second

// startProbes starts periodic test writes, so that Ready reports whether replicas confirm writes even while there is no
// traffic. The lease renewals cannot serve this purpose, because they do not wait for replicas.
func (s *Store) startProbes(storeCtx context.Context) {
	s.unconfirmed.Store(new(errors.New("the replicas of Redis have not confirmed a write yet (store.redis.wait-replicas)")))
	first := make(chan struct{})
	s.probing.Go(func() {
		s.probe(storeCtx)
		close(first)
		tick := time.NewTicker(s.cfg.Lease / 3)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				s.probe(storeCtx)
			case <-storeCtx.Done():
				return
			}
		}
	})
	select {
	case <-first:
	case <-time.After(firstProbeWait):
	}
}

// probe makes a test write, and records for Ready whether the replicas have confirmed it.
func (s *Store) probe(storeCtx context.Context) {
	ctx, cancel := context.WithTimeout(storeCtx, s.cfg.Timeout+s.cfg.WaitTimeout)
	defer cancel()
	if s.cfg.WaitAllReplicas {
		// Check for a failover. A primary that has lost its network returns no error that would make the store look for
		// its successor.
		s.server.relocate(ctx, s.server.client.Load())
	}
	_, err := s.write(ctx, confirmScript, s.keys.confirmed())
	if storeCtx.Err() != nil {
		return
	}
	if err == nil {
		s.unconfirmed.Store(nil)
	} else {
		s.unconfirmed.Store(new(fmt.Errorf("a test write to Redis failed: %w", err)))
	}

	failed := err != nil
	switch {
	case failed && !s.probeFailed:
		s.cfg.Logger.Error("Redis or its replicas do not confirm writes, so nothing commits; this node resumes when they do", "error", err)
	case !failed && s.probeFailed:
		s.cfg.Logger.Info("Redis and its replicas confirm writes again")
	}
	s.probeFailed = failed
}

// replicaWarnings returns warnings if, with this number of replicas, a failover could lose decisions or commits could
// stall.
func (cfg *Config) replicaWarnings(replicas int) []string {
	remedy := "set store.redis.wait-replicas to the number of replicas, and min-replicas-to-write in Redis"
	if cfg.Mode == Sentinel {
		remedy = "set store.redis.wait-replicas to all"
	}
	wait := cfg.WaitReplicas
	switch {
	case cfg.WaitAllReplicas:
		return nil
	case wait < replicas:
		return []string{fmt.Sprintf("store.redis.wait-replicas is %d, but Redis has %d replicas: a fail-over can lose decisions, "+
			"which leaves transactions half applied; %s", wait, replicas, remedy)}
	case wait > replicas:
		return []string{fmt.Sprintf("store.redis.wait-replicas is %d, but %d replicas are connected: nothing can be acknowledged until they are", wait, replicas)}
	case cfg.Mode == Sentinel:
		return []string{fmt.Sprintf("store.redis.wait-replicas is the fixed number %d: with more replicas a fail-over can lose decisions, "+
			"and with fewer, as after the primary's death, nothing commits; %s", wait, remedy)}
	}
	return nil
}
