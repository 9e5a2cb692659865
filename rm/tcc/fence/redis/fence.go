// Package fenceredis protects TCC (try, confirm, cancel) actions on Redis from repeated, missing and late calls, as
// package fence does for SQL databases.
//
// Create a [Fence] with [New]. Write try, confirm and cancel as the three Lua scripts of an [Action], and pass both to
// [Register]. The example of Register shows the scripts.
//
// The fence keeps a record for each branch, that is, for each use of the action in a global transaction. A script and
// its record take effect in one atomic step. If the script fails, its writes are undone. The record is in the hash slot
// of the script's first key, so Redis Cluster works too.
//
// Run Redis with maxmemory-policy noeviction, so that it evicts no record. A try, confirm or cancel is only as durable
// as any other write to your Redis.
package fenceredis

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// ErrRefused means that a script has returned redis.error_reply. Nothing was changed.
var ErrRefused = errors.New("refused")

// The statuses of a record.
const (
	absent     = "absent" // never stored
	tried      = "tried"
	committed  = "committed"
	rolledBack = "rolled back"
	suspended  = "suspended" // canceled before any try; blocks a late try
)

// fenceLua checks the record's status, calls the function work (see NewScript), and
// writes the new status.
//
//go:embed fence.lua
var fenceLua string

// Script is a Lua script that runs within the fence. It must take every key from KEYS. It refuses by returning
// redis.error_reply("reason"); any other result, also 0 or false, means success.
type Script struct{ fenced *redis.Script }

// NewScript returns the script with this source.
func NewScript(source string) *Script {
	// The user's source starts on the first line, so that the line numbers in error messages match it.
	return &Script{redis.NewScript("local function work(redis, KEYS, ARGV) " + source + "\nend\n" + fenceLua)}
}

var emptyScript = NewScript("")

// Config has the settings of a Fence. All processes of an action need the same Prefix.
type Config struct {
	// Prefix is the prefix of the records' keys. Default "qiao:fence:".
	Prefix string
	// Keep is how long the record of a finished branch is kept. It must be longer than retries and late tries can be
	// delayed. Default two days. The record of an unfinished branch never expires.
	Keep time.Duration
}

// Fence stores a record for each branch in one Redis deployment, and runs scripts atomically with the change of that
// record. It is safe for concurrent use.
type Fence struct {
	client redis.Cmdable
	cfg    Config
}

// New returns a fence that uses client, which may be connected to a single server, to Sentinel or to a cluster.
func New(client redis.Cmdable, cfg Config) (*Fence, error) {
	cfg = Config{Prefix: cmp.Or(cfg.Prefix, "qiao:fence:"), Keep: cmp.Or(cfg.Keep, 48*time.Hour)}
	switch {
	case strings.ContainsAny(cfg.Prefix, "{}"):
		return nil, fmt.Errorf("fence prefix %q: leave out braces, which would choose the hash slot", cfg.Prefix)
	case cfg.Keep < time.Second:
		return nil, fmt.Errorf("fence: Keep is %v; records must outlast retries, so keep them for hours", cfg.Keep)
	}
	return &Fence{client, cfg}, nil
}

// Try runs s and records the branch as tried. All phases of a branch must use the same first key. If the branch already
// has a record, Try returns fence.ErrSuspended without running s. After any error, the global transaction must roll
// back.
func (f *Fence) Try(ctx context.Context, b rm.Branch, s *Script, keys []string, args ...any) error {
	found, err := f.advance(ctx, f.recordKey(b, keys), absent, tried, s, keys, args)
	if err != nil {
		return wrapPhaseError("try", b, err)
	}
	if found != absent {
		return wrapPhaseError("try", b, fmt.Errorf("%w: %s", fence.ErrSuspended, found))
	}
	return nil
}

// Confirm runs s and records the branch as committed. It does nothing if the branch is already confirmed. It returns
// the same errors as fence.Fence.Confirm.
func (f *Fence) Confirm(ctx context.Context, b rm.Branch, s *Script, keys []string, args ...any) error {
	found, err := f.advance(ctx, f.recordKey(b, keys), tried, committed, s, keys, args)
	switch found {
	case absent:
		err = fence.ErrNotTried
	case rolledBack, suspended:
		err = contradictionError(found)
	}
	return wrapPhaseError("confirm", b, err)
}

// Cancel runs s and records the branch as rolled back. It does nothing if the branch is already canceled. If the try
// has not run, Cancel does not run s, but writes a record that blocks a late try. It returns the same errors as
// fence.Fence.Cancel.
func (f *Fence) Cancel(ctx context.Context, b rm.Branch, s *Script, keys []string, args ...any) error {
	// First handle the case that no try has run. This call passes only the record's key, because the try may have
	// failed precisely because Redis rejects the action's keys.
	recordKey := f.recordKey(b, keys)
	found, err := f.advance(ctx, recordKey, absent, suspended, emptyScript, nil /* keys */, nil /* args */)
	if found == tried {
		found, err = f.advance(ctx, recordKey, tried, rolledBack, s, keys, args)
	}
	if found == committed {
		err = contradictionError(found)
	}
	return wrapPhaseError("cancel", b, err)
}

// advance atomically runs s and changes the record's status to "to", provided that the current status is "from". It
// returns the status that the record had before the call, or "" together with an error.
func (f *Fence) advance(ctx context.Context, recordKey, from, to string, s *Script, keys []string, args []any) (string, error) {
	ttl := f.cfg.Keep.Milliseconds()
	if to == tried {
		ttl = 0 // the record of an unfinished branch never expires
	}
	scriptKeys := append([]string{recordKey}, keys...)
	scriptArgs := append([]any{from, to, ttl}, args...)
	reply, err := s.fenced.Run(ctx, f.client, scriptKeys, scriptArgs...).StringSlice()
	if redis.HasErrorPrefix(err, "CROSSSLOT") {
		err = fmt.Errorf("%w; give the keys %q one hash tag, as in stock:{42}", err, keys)
	}

	// The reply has two strings: the outcome, and a detail.
	switch {
	case err != nil:
		return "", withProxyAdvice(err)
	case len(reply) != 2:
		return "", fmt.Errorf("unexpected reply %q: check that the script is complete Lua", reply)
	case reply[0] == "done":
		return from, nil
	case reply[0] == "refused":
		return "", fmt.Errorf("%w: %s", ErrRefused, reply[1])
	case reply[0] == "failed":
		return "", fmt.Errorf("the script failed, and changed nothing: %s", reply[1])
	}

	// The record did not have the status "from", so s has not run. The detail is the record's actual status.
	switch found := reply[1]; found {
	case absent, tried, committed, rolledBack, suspended:
		return found, nil
	}
	return "", tcc.Unretryable(fmt.Errorf("the record %q says %q: correct the data by hand, set the record to %q or %q, and retry",
		recordKey, reply[1], committed, rolledBack))
}

// recordKey returns the key of the branch's record, which is in the same hash slot as keys[0]. It reuses the hash tag
// of keys[0], or uses that whole key as the tag if it has none. For example, "stock:{42}" gives
// "qiao:fence:{42}:<xid>:<branch>".
func (f *Fence) recordKey(b rm.Branch, keys []string) string {
	tag := ""
	if len(keys) > 0 {
		tag = keys[0]
	}
	_, rest, _ := strings.Cut(tag, "{")
	if inner, _, closed := strings.Cut(rest, "}"); closed && inner != "" {
		tag = inner
	}
	return fmt.Sprintf("%s{%s}:%s:%d", f.cfg.Prefix, tag, b.XID, b.ID)
}

// withProxyAdvice adds advice to the error of a Redis proxy that accepts only literal commands and keys in scripts. The fence's
// script cannot follow that rule, because it has to undo arbitrary writes.
func withProxyAdvice(err error) error {
	if strings.Contains(err.Error(), "bad lua script for redis cluster") {
		return fmt.Errorf("%w; on Alibaba Cloud, set the instance's parameter script_check_enable to 0", err)
	}
	return err
}

func contradictionError(status string) error {
	return tcc.Unretryable(fmt.Errorf("%w: %s", fence.ErrContradiction, status))
}

func wrapPhaseError(phase string, b rm.Branch, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s of branch %d of %s: %w", phase, b.ID, b.XID, err)
}
