// Package hybrid connects the AT half and the XA half of a data source with AlsoXA, whose packages do not import each
// other. Both halves are opened with the context of [Share], and find their common [Link] with [From].
package hybrid

import "context"

// Branch describes an XA branch that is about to be prepared.
type Branch struct {
	XID string
	ID  int64
	// Tables lists the tables in which the branch has changed or locked rows.
	Tables []string
	// LocksTables is true if the branch may keep other connections from reading a table, as TRUNCATE does on PostgreSQL.
	LocksTables bool
	// Statements holds the SQL texts that the branch has run.
	Statements map[string]bool
}

// Link is filled in by the AT half, before the XA half is opened.
type Link struct {
	// CheckBranch returns a lock conflict if the branch may have overwritten a value that has changed since a query of
	// its global transaction read it. It is nil without the safeguard CommittedReads.
	CheckBranch func(context.Context, Branch) error
}

type linkKey struct{}

// Share returns a context with a new Link.
func Share(ctx context.Context) context.Context { return context.WithValue(ctx, linkKey{}, new(Link)) }

// From returns the Link of ctx, or nil.
func From(ctx context.Context) *Link {
	link, _ := ctx.Value(linkKey{}).(*Link)
	return link
}
