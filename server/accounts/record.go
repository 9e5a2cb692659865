package accounts

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
)

// By is who changes something: a name, and the address of the request.
type By struct{ Name, From string }

// auditRecord is the audit record of a change of somebody's account.
func (b By) auditRecord(kind operator.Kind, account string) operator.Record {
	return operator.Record{Kind: kind, Account: account, Who: b.Name, From: b.From}
}

// now is the time as records have it.
func (a *Accounts) now() time.Time { return a.cfg.Clock().UTC().Truncate(time.Millisecond) }

// flushAudit writes the last change of accounts into the audit record. The accounts' own document has it as
// well, so that a server that dies in between leaves no change without a record: the next change, or the next
// start, writes it again, which changes nothing if it is there.
func (a *Accounts) flushAudit(ctx context.Context, p users) error {
	if p.Last == nil || a.now().Sub(p.Last.At) > audit.Keep {
		return nil
	}
	return a.record(ctx, *p.Last, fmt.Sprint("accounts ", p.Revision))
}

func (a *Accounts) record(ctx context.Context, r operator.Record, tell string) error {
	if err := withRetry(ctx, func(ctx context.Context) error { return audit.Write(ctx, a.cfg.Store, r, tell) }); err != nil {
		return unavailable(err)
	}
	return nil
}

// recordToken records a change of an access token before it is made: a record of one that fails does less
// harm than a change without a record.
func (a *Accounts) recordToken(ctx context.Context, by By, kind operator.Kind, t token, id string) error {
	r := by.auditRecord(kind, t.Name)
	r.At, r.Reason = a.now(), t.About
	if kind == operator.AddToken {
		r.After = string(t.Role)
	} else {
		r.Before = string(t.Role)
	}
	return a.record(ctx, r, fmt.Sprint(kind, " ", id))
}
