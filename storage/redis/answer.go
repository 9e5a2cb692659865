package redis

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

var (
	// ErrConfig reports a Config that cannot work, or a Redis that loses data by its
	// own configuration.
	ErrConfig = shared.ErrConfig
	// ErrDamaged reports keys whose content this program cannot have written, nor
	// Seata. The error names them.
	ErrDamaged = errors.New("the content of Redis is damaged")
	// errRefused: Redis does not take the command for what it says, or not from this user.
	errRefused error = storage.Lasting("Redis refused it")
	// errElsewhere: the connection was refused by us, as its Redis is no primary.
	errElsewhere = errors.New("this Redis is not the primary")
)

// failure is what an error means for a command that was to be sent.
type failure uint8

const (
	// unknown: it may have been carried out.
	unknownFailure failure = iota
	// absent: it was not carried out, and Redis takes nothing now.
	absent
	// moved: it was not carried out, and another Redis is to be asked.
	moved
	// moving: it was not carried out, as a cluster moves the store's keys just now.
	moving
	// full: it was not carried out, as memory runs out.
	full
	// forgotten: Redis does not know the script.
	forgotten
	// denied: it was not carried out, as this user may not do it.
	denied
	// broken: Redis refuses it and always will.
	broken
)

// refusals are the answers by which Redis says that a script did not begin. Each of our
// scripts has flags, so that Redis looks before it runs one.
var refusals = []struct {
	prefix string
	failure
}{
	{"NOSCRIPT", forgotten},
	{"OOM", full},
	{"MOVED", moved}, {"READONLY", moved}, {"CLUSTERDOWN", moved},
	{"ASK", moving}, {"TRYAGAIN", moving}, {"ERR Script attempted to access a non local key", moving},
	{"ERR Attempted to access a non local key", moving}, // Valkey's
	{"LOADING", absent}, {"MASTERDOWN", absent}, {"BUSY", absent}, {"MISCONF", absent}, {"NOREPLICAS", absent},
	{"NOAUTH", denied}, {"WRONGPASS", denied}, {"NOPERM", denied},
	{"ERR max number of clients", absent},
}

// classifyError reports what an error means. Errors of the network after a connection was there leave open what
// happened.
func classifyError(err error) failure {
	var answer goredis.Error
	if errors.As(err, &answer) {
		text := answer.Error()
		for _, r := range refusals {
			if strings.HasPrefix(text, r.prefix) {
				return r.failure
			}
		}
		return broken
	}
	var dial *net.OpError
	switch {
	case errors.Is(err, errElsewhere):
		return moved
	case errors.As(err, &dial) && dial.Op == "dial":
		return moved
	case errors.Is(err, goredis.ErrPoolTimeout), errors.Is(err, goredis.ErrPoolExhausted), errors.Is(err, goredis.ErrClosed):
		return absent
	}
	return unknownFailure
}

// storeError is the error for a command that was not carried out.
func (f failure) storeError(err error) error {
	switch f {
	case full:
		return fmt.Errorf("%w: Redis has used its maxmemory: give it more, or let transactions end: %w", storage.ErrFull, err)
	case moving:
		return fmt.Errorf("%w: the Redis cluster is moving the store's slot to another node; ask again when that is done: %w", storage.ErrUnavailable, err)
	case denied:
		return fmt.Errorf("%w: %w: %w", storage.ErrUnavailable, errRefused, explain(err))
	case broken:
		return fmt.Errorf("%w: %w: %w", storage.ErrUnknown, errRefused, err)
	case unknownFailure:
		return fmt.Errorf("%w: %w", storage.ErrUnknown, err)
	}
	return fmt.Errorf("%w: %w", storage.ErrUnavailable, err)
}

// scriptError is an error of Redis in the middle of a Batch: it may be there in part.
type scriptError string

func (e scriptError) Error() string { return "in the middle of a step: " + string(e) }

// RedisError implements goredis.Error.
func (scriptError) RedisError() {}

// answerTo is what apply.lua answers to its n-th Batch.
func answerTo(reply any, n int) (any, error) {
	all, ok := reply.([]any)
	if !ok || n >= len(all) {
		return nil, fmt.Errorf("%w: a script answered with %.100v", ErrDamaged, reply)
	}
	if text, failed := all[n].(string); failed {
		return nil, scriptError(text)
	}
	return all[n], nil
}

// Answers of apply.lua that are numbers.
const (
	answerDone   = 0
	answerMoved  = 1
	answerFenced = 2
)

// lockHeld reads the answer of apply.lua or check.lua that a row has a holder.
func lockHeld(reply any, rows []storage.RowKey) (*storage.LockHeld, error) {
	bad := fmt.Errorf("%w: a script answered with %.100v", ErrDamaged, reply)
	list, ok := reply.([]any)
	if !ok || len(list) != 5 {
		return nil, bad
	}
	n, ok := list[0].(int64)
	if !ok || n < 1 || n > int64(len(rows)) {
		return nil, bad
	}
	branchText, _ := list[2].(string)
	x, _ := list[3].(string)
	statusText, _ := list[4].(string)
	// The row is locked, whatever somebody has made of its holder.
	branch, _ := strconv.ParseInt(branchText, 10, 64)
	status, _ := strconv.ParseInt(statusText, 10, 8)
	return &storage.LockHeld{
		Key: rows[n-1], Holder: storage.Lock{XID: x, BranchID: branch, Status: protocol.GlobalStatus(status)},
	}, nil
}
