package redis

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/client/naming"
)

// Announce implements naming.Announcer. The node stays registered as long as it keeps rewriting its key. If the process
// dies, or cannot reach Redis for five seconds, the key expires.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	entry, err := naming.ToSeata(address)
	if err != nil {
		return fmt.Errorf("registry in Redis: the node's own address: %w", err)
	}
	l := &registration{registry: r, entry: entry, processID: rand.Text()}
	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(ctx)
}

// registration holds the state of one Announce call, which maintains one key in Redis.
type registration struct {
	registry *Registry
	// entry is the node's address in Seata's format.
	entry string
	// processID is the key's value. As in Java, it distinguishes processes.
	processID string
	// everListed is true if the key has been written at least once.
	everListed bool
	// duplicateWarned is true once the warning about another process with the same address has been logged.
	duplicateWarned bool
	// hashWarned is true once a failure to write the legacy hash (see hash.go) has been logged.
	hashWarned bool
}

func (l *registration) key() string { return l.registry.prefix + l.entry }

// keepAlive writes the node's key periodically, and calls listed after each write, until a write fails or ctx ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	ticker := time.NewTicker(refreshInterval)
	defer ticker.Stop()
	for first := true; ; first = false {
		if err := l.write(ctx, first); err != nil {
			return l.registry.wrap("list "+l.key(), err)
		}
		l.everListed = true
		listed()
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// write sets the node's key and renews its expiry. It warns once if another process has overwritten the key since the
// previous write. On the first write, or if the key had disappeared, it also publishes a register message for watchers.
func (l *registration) write(ctx context.Context, first bool) error {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()

	previousValue, err := l.registry.client.SetArgs(ctx, l.key(), l.processID, goredis.SetArgs{Get: true, TTL: keyTTL}).Result()
	keyWasMissing := errors.Is(err, goredis.Nil)
	if err != nil && !keyWasMissing {
		return err
	}
	isRenewal := !first && !keyWasMissing
	if isRenewal && previousValue != l.processID && !l.duplicateWarned {
		l.duplicateWarned = true
		l.registry.cfg.Logger.Warn("another process is listed in Redis under this node's address; give each process its own advertised address", "key", l.key())
	}

	// An error on the legacy hash is not fatal. Warn only if Redis itself has refused the command.
	mirrorErr := l.registry.mirrorToHash(ctx, l.entry)
	var refused goredis.Error
	if errors.As(mirrorErr, &refused) && !l.hashWarned {
		l.hashWarned = true
		l.registry.cfg.Logger.Warn("Java clients up to 1.4.2 will not find this node; for them, let it write this hash",
			"key", l.registry.channel, "error", mirrorErr)
	}

	if isRenewal {
		return nil
	}
	return l.registry.client.Publish(ctx, l.registry.channel, l.entry+"-register").Err()
}

// deleteIfValueMatches deletes a key only if it still has the given value.
var deleteIfValueMatches = goredis.NewScript(`if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`)

// deregister deletes the node's key and notifies watchers, unless another process has taken over the key.
func (l *registration) deregister(ctx context.Context) error {
	if !l.everListed {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), naming.RequestWait)
	defer cancel()
	if err := l.deleteKey(ctx); err != nil {
		return l.registry.wrap("take "+l.key()+" off the list; its entry ends by itself", err)
	}
	return nil
}

// deleteKey deletes the node's key if it still belongs to this process. It then also deletes the node's field in
// the legacy hash, and publishes an unregister message.
func (l *registration) deleteKey(ctx context.Context) error {
	removed, err := deleteIfValueMatches.Run(ctx, l.registry.client, []string{l.key()}, l.processID).Int()
	if err != nil {
		return err
	}
	if removed != 1 {
		return nil
	}
	// If this fails, the next node that updates the hash removes the field.
	l.registry.client.HDel(ctx, l.registry.channel, l.entry)
	return l.registry.client.Publish(ctx, l.registry.channel, l.entry+"-unregister").Err()
}
