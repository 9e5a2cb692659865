package play

import (
	"fmt"

	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// noStock and noMoney are the two responses with which the shop refuses a crowd's order.
var (
	noStock = refused + service.ErrNoStock.Error()
	noMoney = refused + service.ErrNoMoney.Error()
)

// timedOut returns the number of timed-out transactions from the coordinator's metrics.
func timedOut(values scrape.Values) int64 {
	return int64(values["qiao_transactions_timed_out_total"])
}

// printAccount prints the outcomes of the crowd's orders, and whether the books are consistent.
func (c *crowd) printAccount(b Books, timedOut int64) {
	line := func(name string, n int64, note string) { fmt.Fprintf(c.out, "  %-28s %10d  %s\n", name, n, note) }
	conserved := func(same bool) string {
		if same {
			return "conserved"
		}
		return "NOT conserved"
	}
	told := func(answer string) int64 { return int64(c.counts[answer]) }
	lost := max(0, b.Placed-told(placed)) // committed orders whose customers got no response

	fmt.Fprintln(c.out)
	line("orders", int64(c.total), "")
	line("committed", b.Placed, fmt.Sprintf("%d of them with their answer lost in a crash", lost))
	line("rolled back", int64(c.total)-b.Placed, "of these:")
	line("  no stock", told(noStock), "")
	line("  no money", told(noMoney), "")
	line("  a failure on the way", told(failed), "")
	line("  answer lost in a crash", told(unknown)-lost, "")
	line("timed out", timedOut, "by the coordinator, after their service had died or waited too long")
	line("money", b.MoneyBefore, fmt.Sprintf("= %d on accounts + %d paid: %s",
		b.MoneyLeft, b.MoneyPaid, conserved(b.MoneyBefore == b.MoneyLeft+b.MoneyPaid)))
	line("pieces", b.PiecesBefore, fmt.Sprintf("= %d in stock + %d sold: %s",
		b.PiecesLeft, b.PiecesSold, conserved(b.PiecesBefore == b.PiecesLeft+b.PiecesSold)))
	line("points", b.Points, fmt.Sprintf("for %d paid: %s", b.MoneyPaid, conserved(b.Points == b.MoneyPaid)))
	line(openTransactions, b.left[openTransactions], "")
	line("locks left", b.left[rowLocks], "")
	line("undo rows left", b.left[undoRecords], "")
	fmt.Fprintln(c.out)
	printVerdict(c.out, b.Differences)
}
