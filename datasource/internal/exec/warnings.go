package exec

import (
	"context"

	"github.com/qiao-tx/qiao/protocol"
)

// maxLoggedQuery limits the length of a statement's text in a warning.
const maxLoggedQuery = 500

// warnOfFallback warns, once for the data source, that the coordinator does not track reads, so that queries lock their
// rows instead.
func (c *Conn) warnOfFallback(ctx context.Context) {
	c.source.warnedOfFallback.Do(func() {
		c.source.Warnings.WarnContext(ctx, "the coordinator cannot remember reads, so queries lock their rows: "+
			"transactions that read the same row run one at a time, and a change by a program without Qiao is noticed "+
			"only if one data source both loads and saves the row",
			"remedy", "use Qiao's coordinator, and let neither Seata's server nor an older node share its store; or read rows that everybody reads with a context of datasource.AllowDirty",
			"resource", protocol.HideCredentials(c.source.ResourceID))
	})
}

// warnOfExposedSave warns, once for each query, that a coordinator which does not track reads cannot check a save of the
// query's values. It does nothing if reason is nil.
func (c *Conn) warnOfExposedSave(ctx context.Context, query string, reason error) {
	if reason == nil || c.source.warnedStatements.swap(query, true) {
		return
	}
	c.source.Warnings.WarnContext(ctx, "a query has returned committed values, but a save of them is checked only if it uses the same data source",
		"statement", protocol.Truncate(query, maxLoggedQuery), "reason", reason.Error(),
		"remedy", "use Qiao's coordinator, or save with a condition on the old value", "resource", protocol.HideCredentials(c.source.ResourceID))
}
