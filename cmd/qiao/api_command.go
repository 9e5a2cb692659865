package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/server/operator"
)

// print writes result as JSON if --json is set. Otherwise it calls printText with a writer that aligns tab-separated
// columns.
func (a *apiFlags) print(out io.Writer, result any, printText func(io.Writer)) error {
	if a.asJSON {
		return display.JSON(out, result)
	}
	buffered := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	printText(buffered)
	return buffered.Flush()
}

// printResult reports the result of a command: fields as a JSON object if --json is set, and otherwise sentence.
func (a *apiFlags) printResult(out io.Writer, sentence string, fields map[string]string) error {
	return a.print(out, fields, func(out io.Writer) { fmt.Fprintln(out, sentence) })
}

// apiCommand sets up cmd as a command that calls a server's HTTP API, and returns cmd. It adds the connection flags,
// and opens a.Client before it calls run with the positional arguments. Unless cmd.Args is already set, the command
// accepts no positional arguments.
func apiCommand(a *apiFlags, cmd *cobra.Command, run func(ctx context.Context, out io.Writer, args []string) error) *cobra.Command {
	if cmd.Args == nil {
		cmd.Args = noArguments
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := a.open(cmd.Flags()); err != nil {
			return err
		}
		return certs.Explain(run(cmd.Context(), cmd.OutOrStdout(), args))
	}
	a.addFlags(cmd.Flags())
	return cmd
}

// operatorName returns "user@host" for the person who runs this command, for the audit record. Under sudo, it uses the
// name of the user who invoked sudo.
func operatorName() string {
	name := os.Getenv("SUDO_USER")
	if u, err := user.Current(); name == "" && err == nil {
		name = u.Username
	}
	host, err := os.Hostname()
	if err != nil {
		return name
	}
	return name + "@" + host
}

// maxCellRunes is the maximum number of characters that a table shows of a name. A longer name would push the other columns
// off the screen. "qiao tx show" and --json print names in full.
const maxCellRunes = 60

// tableCell formats text for a table column: it is shortened to maxCellRunes and escaped, and empty text becomes a dash.
func tableCell(text string) string { return display.OrDash(clip.EllipsisRunes(text, maxCellRunes)) }

// isNotFound reports whether err is the server's "not found" response, for example for an unknown transaction.
func isNotFound(err error) bool { return hasCode(err, operator.CodeNotFound) }

// isUnavailable reports whether err means that the server cannot respond to the request now, but may be able to later.
func isUnavailable(err error) bool { return hasCode(err, operator.CodeUnavailable) }

func hasCode(err error, code string) bool {
	var failure *operator.Error
	return errors.As(err, &failure) && failure.Code == code
}

// listCommand sets up cmd as an API command that lists items, with the flags --limit and --cursor. limit and cursor
// must point into the filter that fetchPage sends, because listCommand updates them before it requests each page. show
// prints the collected items.
func listCommand[T any](a *apiFlags, cmd *cobra.Command, limit *int, cursor *string,
	fetchPage func(context.Context) (operator.Page[T], error), show func(io.Writer, operator.Page[T]),
) *cobra.Command {
	cmd.Flags().IntVar(limit, "limit", 50, "maximum number of results")
	cmd.Flags().StringVar(cursor, "cursor", "", "continue from this cursor, which the previous page printed")
	return apiCommand(a, cmd, func(ctx context.Context, out io.Writer, _ []string) error {
		page, err := collectPages(*limit, *cursor, cmd.ErrOrStderr(), func(pageLimit int, pageCursor string) (operator.Page[T], error) {
			*limit = pageLimit
			*cursor = pageCursor
			return fetchPage(ctx)
		})
		if err != nil {
			return err
		}
		return a.print(out, page, func(out io.Writer) { show(out, page) })
	})
}

// collectPages requests pages, starting at cursor, until it has limit items or there are no more pages. It reports progress
// every two seconds, because a search can be slow when only a few of many items match.
func collectPages[T any](limit int, cursor string, progress io.Writer, fetchPage func(limit int, cursor string) (operator.Page[T], error)) (all operator.Page[T], err error) {
	if limit < 1 {
		return all, usageError{fmt.Errorf("--limit %d: want 1 or more", limit)}
	}
	all.Items = []T{}
	all.Next = cursor
	lastProgressAt := time.Now()
	for {
		page, err := fetchPage(min(limit-len(all.Items), operator.MaxPage), all.Next)
		if err != nil {
			return all, err
		}
		all.Items = append(all.Items, page.Items...)
		all.Next = page.Next
		if page.Next == "" || len(all.Items) >= limit {
			return all, nil
		}
		if time.Since(lastProgressAt) > 2*time.Second {
			lastProgressAt = time.Now()
			fmt.Fprintf(progress, "still searching; %d found\n", len(all.Items))
		}
	}
}
