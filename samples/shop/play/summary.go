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

// timedOutTransactions returns the number of timed-out transactions from the coordinator's metrics.
func timedOutTransactions(values scrape.Values) int64 {
	return int64(values["qiao_transactions_timed_out_total"])
}

// printSummary prints the outcomes of the crowd's orders, and whether the books are consistent.
func (c *crowd) printSummary(b Books, timedOut int64) {
	printLine := func(name string, n int64, note string) { fmt.Fprintf(c.out, "  %-28s %10d  %s\n", name, n, note) }
	conserved := func(same bool) string {
		if same {
			return "conserved"
		}
		return "NOT conserved"
	}
	countOf := func(answer string) int64 { return int64(c.counts[answer]) }
	lost := max(0, b.Placed-countOf(placed)) // committed orders whose customers got no response

	fmt.Fprintln(c.out)
	printLine("orders", int64(c.total), "")
	printLine("committed", b.Placed, fmt.Sprintf("%d of them with their answer lost in a crash", lost))
	printLine("rolled back", int64(c.total)-b.Placed, "of these:")
	printLine("  no stock", countOf(noStock), "")
	printLine("  no money", countOf(noMoney), "")
	printLine("  a failure on the way", countOf(failed), "")
	printLine("  answer lost in a crash", countOf(unknown)-lost, "")
	printLine("timed out", timedOut, "by the coordinator, after their service had died or waited too long")
	printLine("money", b.MoneyBefore, fmt.Sprintf("= %d on accounts + %d paid: %s",
		b.MoneyLeft, b.MoneyPaid, conserved(b.MoneyBefore == b.MoneyLeft+b.MoneyPaid)))
	printLine("pieces", b.PiecesBefore, fmt.Sprintf("= %d in stock + %d sold: %s",
		b.PiecesLeft, b.PiecesSold, conserved(b.PiecesBefore == b.PiecesLeft+b.PiecesSold)))
	printLine("points", b.Points, fmt.Sprintf("for %d paid: %s", b.MoneyPaid, conserved(b.Points == b.MoneyPaid)))
	printLine(openTransactions, b.leftovers[openTransactions], "")
	printLine("locks left", b.leftovers[rowLocks], "")
	printLine("undo rows left", b.leftovers[undoRecords], "")
	fmt.Fprintln(c.out)
	printVerdict(c.out, b.Differences)
}
