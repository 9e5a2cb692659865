package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
)

// maxGroups is how many groups of stuck transactions doctor describes.
const maxGroups = 5

// checkStuck describes the stuck transactions by cause for "qiao doctor", and
// reports whether there are any. The server's overview o counts three kinds:
//
//   - ForOperator: transactions that wait for an operator, as after a failed rollback.
//   - Blocking: undecided transactions whose locks have caused requests to be refused.
//   - Retrying: transactions in phase two that wait for a service. Away lists the
//     resources that they wait for.
//
// In the messages, an "order" is a phase-two request.
func (d *doctor) checkStuck(ctx context.Context, o *operator.Overview) bool {
	if o.ForOperator+o.Blocking+len(o.Away) == 0 {
		return false
	}
	stuck, more, err := d.listStuck(ctx)
	if err != nil {
		d.problem("transactions", err.Error(), "see the log of the server")
	}
	groups := operator.GroupByProblem(stuck)
	groups = groups[:min(len(groups), maxGroups)]

	// Report each resource that does not carry out its phase-two requests, unless a group already describes it.
	for _, away := range o.Away {
		describesResource := func(g operator.ProblemGroup) bool { return g.Resource == away.Resource && isRetrying(&g.Example) }
		if slices.ContainsFunc(groups, describesResource) {
			continue
		}
		d.problem("services", fmt.Sprintf("%s has not carried out its orders for %s (transactions that wait: %d): %s",
			away.Resource, display.Since(away.Since), away.Transactions, strings.TrimSpace(away.Reason)),
			"start or repair "+cmp.Or(away.Application, "the service that owns this resource")+"; `qiao tx show "+away.XID+"` tells more"+
				undoTableHint(away.Resource, away.Reason))
	}

	// Count the transactions that no group above describes. If the list was cut
	// short, add the rest from the overview's totals.
	unreported := len(stuck)
	for i := range groups {
		d.reportGroup(&groups[i])
		unreported -= groups[i].Count
	}
	if more {
		unreported += max(o.ForOperator+o.Blocking+o.Retrying-len(stuck), 0)
	}
	if unreported > 0 {
		d.problem("transactions", fmt.Sprintf("%d more wait for an operator or a service, or keep others waiting", unreported),
			"`qiao tx problems` groups them, and `qiao tx list --stuck` lists all")
	}
	return err != nil || len(stuck)+len(o.Away) > 0
}

// isRetrying reports whether the coordinator is still sending phase-two requests for a stuck transaction. It is false if
// the transaction is undecided or waits for an operator.
func isRetrying(t *operator.Transaction) bool {
	return t.Phase != operator.Waiting && t.Phase != operator.Open
}

// listStuck pages through the list of stuck transactions, an API that servers of all releases support. more is true if
// it stopped at operator.MaxBulk.
//
// It omits transactions that count as stuck only because half of their timeout has
// passed (Lingers), which checkServers reports. It also omits retrying transactions
// for which the server does not say which resource they wait for. checkStuck reports
// these through Overview.Away.
func (d *doctor) listStuck(ctx context.Context) (stuck []operator.Transaction, more bool, err error) {
	filter := operator.Filter{Stuck: true, Limit: operator.MaxPage}
	for len(stuck) < operator.MaxBulk {
		page, err := d.Client.Transactions(ctx, filter)
		stuck = append(stuck, slices.DeleteFunc(page.Items, func(t operator.Transaction) bool {
			return t.Lingers || (isRetrying(&t) && t.Problem.Resource == "")
		})...)
		if err != nil {
			return stuck, false, err
		}
		if page.Next == "" || page.Next == filter.Cursor {
			return stuck, false, nil
		}
		filter.Cursor = page.Next
	}
	return stuck, true, nil
}

func (d *doctor) reportGroup(g *operator.ProblemGroup) {
	t := &g.Example
	reason, _, _ := strings.Cut(t.Reason, "\n")
	found := fmt.Sprintf("%s, begun %s ago: %s", t.Status, display.Since(t.Began), clip.EllipsisRunes(reason, 400))
	switch {
	case isRetrying(t):
		d.problem("services", fmt.Sprintf("%s has not carried out its orders (transactions that wait: %d); the oldest is %s",
			g.Resource, g.Count, found), Remedy(g))
	case g.Count == 1:
		d.problem("transaction "+t.XID, found, Remedy(g))
	default:
		d.problem("transactions", Describe(g)+"; the oldest is "+found, Remedy(g))
	}
}

// Describe returns a summary of a group of stuck transactions: their number, kind of problem, service, table and
// resource.
func Describe(g *operator.ProblemGroup) string {
	text := fmt.Sprintf("%d × %s, service %s", g.Count, g.Kind, cmp.Or(g.Service, "-"))
	if g.Table != "" {
		text += ", table " + g.Table
	}
	if g.Resource != "" {
		text += ", resource " + g.Resource
	}
	return text
}

// Remedy returns advice, with the commands to run, for a group of stuck transactions.
func Remedy(g *operator.ProblemGroup) string {
	t := &g.Example
	selection := "--problem " + g.ID
	if g.Count == 1 {
		selection = t.XID
	}
	show := "`qiao tx show " + t.XID + "`"
	command := func(k operator.Kind) string { return fmt.Sprintf("`qiao tx %s %s --reason '…'`", k, selection) }
	switch {
	case t.Phase == operator.Open:
		return "if " + display.OrDash(t.Application) + " hangs or has died: " + command(operator.Rollback) + "; " +
			"if a service waits for a lock in its database: `qiao doctor --dsn '…'` names the session that has it"
	case g.Kind == operator.ProblemRowsChanged:
		return "`qiao tx sql --problem " + g.ID + " > repair.sql`; run that in the database, then " + command(operator.Retry) +
			", then the script again; " + show + " has the values"
	case isRetrying(t):
		return "start or repair " + cmp.Or(g.Service, "the service that owns this resource") + "; " + show + " tells more" +
			undoTableHint(g.Resource, t.Reason)
	case g.Count == 1:
		return show + " says what to do"
	}
	return show + " says what to do; with `" + selection + "` in place of the XID, a command acts on all"
}

// undoTableHint returns the addition to a remedy if the rollback of a database's branch fails without a reason. Seata's
// Java client never gives one, and a missing undo_log is a common cause.
func undoTableHint(resource, reason string) string {
	silentFailure := protocol.BranchPhaseTwoRollbackFailedRetryable.String() + " and gave no reason"
	if !strings.HasPrefix(resource, "jdbc:") || !strings.Contains(reason, silentFailure) {
		return ""
	}
	return "; a Java service under AT answers like this if its database lacks the table undo_log, which `qiao undo-table` creates"
}
