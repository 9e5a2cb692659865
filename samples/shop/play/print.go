package play

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// printOrder prints an order and the course of its transaction.
func printOrder(w io.Writer, o Order) {
	fmt.Fprintf(w, "\norder %d  %s\n", o.Number, o.Tale)
	fmt.Fprintf(w, "  transaction %s, begun by %s\n", o.Path.XID, o.Path.Began)

	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "  service\tin\tbranch\tmode\tphase one\tphase two\n")
	for _, b := range o.Path.Branches {
		id := fmt.Sprint(b.ID)
		phaseTwo := fmt.Sprintf("%s +%d ms", b.PhaseTwo, b.TwoMillis)
		if b.ID == 0 { // the registration was refused
			id = "-"
			phaseTwo = "-"
		}
		if b.PhaseTwo == "" { // a saga step that was registered just before the service died
			phaseTwo = "-"
		}
		// Orders counts the coordinator's phase-two requests for the branch, not
		// customers' orders.
		if b.Orders > 1 {
			phaseTwo += fmt.Sprintf(", ordered %d times", b.Orders)
		}
		fmt.Fprintf(table, "  %s\t%s\t%s\t%s\t%s +%d ms\t%s\n", b.Service, b.Language, id, b.Mode, b.PhaseOne, b.OneMillis, phaseTwo)
	}
	_ = table.Flush() // if writing fails, the next write fails too

	answer := o.Answer
	if o.Reason != "" {
		answer += ": " + o.Reason
	}
	decision := "asks for " + o.Path.Asked
	if len(o.Path.Reported) > 0 {
		decision = "reports " + strings.Join(o.Path.Reported, ", then ")
	}
	fmt.Fprintf(w, "  %s %s: %s; the customer reads: %s\n", o.Path.Began, decision, o.Outcome, answer)
}

// printBooks prints the totals of the audit, and whether they are consistent.
func printBooks(w io.Writer, b Books) {
	fmt.Fprintf(w, "\nbooks\n")
	fmt.Fprintf(w, "  lamps   %6d = %d left + %d sold\n", b.PiecesBefore, b.PiecesLeft, b.PiecesSold)
	fmt.Fprintf(w, "  money   %6d = %d left + %d paid\n", b.MoneyBefore, b.MoneyLeft, b.MoneyPaid)
	fmt.Fprintf(w, "  points  %6d for %d paid\n", b.Points, b.MoneyPaid)
	fmt.Fprintln(w)
	printVerdict(w, b.Differences)
}

// printVerdict prints the first 20 inconsistencies, followed by the line "consistent: yes" or "consistent: no".
func printVerdict(w io.Writer, differences []string) {
	const maxPrinted = 20
	for _, d := range differences[:min(len(differences), maxPrinted)] {
		fmt.Fprintln(w, "  "+d)
	}
	if more := len(differences) - maxPrinted; more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}
	verdict := "yes"
	if len(differences) > 0 {
		verdict = "no"
	}
	fmt.Fprintf(w, "consistent: %s\n", verdict)
}
