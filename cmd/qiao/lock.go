package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/server/operator"
)

func newLockCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:                        "lock",
		Short:                      "Show the rows that global transactions have locked",
		Example:                    `  qiao lock list --table stock --key 7`,
		SuggestionsMinimumDistance: 2,
		Args:                       rejectUnknownSubcommand,
		RunE:                       func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newLockListCommand())
	return cmd
}

func newLockListCommand() *cobra.Command {
	var a apiFlags
	var f operator.LockFilter
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List locked rows, with their holders and the number of waiters",
		Long: `list shows the rows that open global transactions have locked. To inspect the
transaction that holds a lock, run qiao tx show XID.`,
		Example: `  qiao lock list --table stock --key 7
  qiao lock list --xid 10.0.0.5:8091:612345678901 --json`,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.Table, "table", "", "only rows of this `table`")
	flags.StringVar(&f.Key, "key", "", "only the row with this primary `key`")
	flags.StringVar(&f.Resource, "resource", "", "only rows of this `resource`, as qiao tx show names it")
	flags.StringVar(&f.XID, "xid", "", "only rows that this transaction has locked")
	return listCommand(&a, cmd, &f.Limit, &f.Cursor,
		func(ctx context.Context) (operator.Page[operator.Lock], error) { return a.Locks(ctx, f) }, printLocks)
}

func printLocks(out io.Writer, page operator.Page[operator.Lock]) {
	if len(page.Items) == 0 {
		fmt.Fprintln(out, "no locked row matches")
		return
	}
	fmt.Fprintln(out, "TABLE\tKEY\tHELD BY\tSTATUS\tBRANCH\tWAITING\tRESOURCE")
	for i := range page.Items {
		l := &page.Items[i]
		fmt.Fprintf(out, "%s\t%s\t%s\t%s\t%d\t%d\t%s\n", tableCell(l.Table), tableCell(l.Key), display.Escape(l.XID), display.Escape(l.Status),
			l.Branch, l.Waiting, display.Escape(l.Resource))
	}
	if page.Next != "" {
		fmt.Fprintf(out, "there are more: --cursor %s\n", page.Next)
	}
}
