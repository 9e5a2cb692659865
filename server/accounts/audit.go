package accounts

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
)

// By identifies the author of a change for the audit log: the user's name and the client's address.
type By struct{ Name, From string }

// auditRecord returns the audit record for a change that b makes to the given account.
func (b By) auditRecord(kind operator.Kind, account string) operator.Record {
	return operator.Record{Kind: kind, Account: account, Who: b.Name, From: b.From}
}

// now returns the current time in the form used by audit records: UTC, truncated to milliseconds.
func (a *Accounts) now() time.Time { return a.cfg.Clock().UTC().Truncate(time.Millisecond) }

// flushAudit copies the record of the latest account change from the accounts document to the audit log.
//
// The document and the audit log are separate writes, and the server may crash between them. The record is therefore
// first stored in the document, atomically with the change. The next change or server start calls flushAudit again,
// which has no effect if the record is already in the log.
func (a *Accounts) flushAudit(ctx context.Context, p accountsDocument) error {
	// A record older than audit.Keep may have been deleted from the log as outdated,
	// so it is not written again.
	if p.Last == nil || a.now().Sub(p.Last.At) > audit.Keep {
		return nil
	}
	return a.writeAudit(ctx, *p.Last, fmt.Sprint("accounts ", p.Revision))
}

// writeAudit writes r to the audit log, with retries. uniqueSuffix makes the record's key unique; see audit.Note.
func (a *Accounts) writeAudit(ctx context.Context, r operator.Record, uniqueSuffix string) error {
	if err := withRetry(ctx, func(ctx context.Context) error { return audit.Write(ctx, a.cfg.Store, r, uniqueSuffix) }); err != nil {
		return unavailable(err)
	}
	return nil
}

// recordToken writes the audit record for the creation or removal of an access token. It is called before the change is
// made, because a record of a failed change does less harm than a change without a record.
func (a *Accounts) recordToken(ctx context.Context, by By, kind operator.Kind, t token, id string) error {
	r := by.auditRecord(kind, t.Name)
	r.At = a.now()
	r.Reason = t.About
	if kind == operator.AddToken {
		r.After = string(t.Role)
	} else {
		r.Before = string(t.Role)
	}
	return a.writeAudit(ctx, r, fmt.Sprint(kind, " ", id))
}
