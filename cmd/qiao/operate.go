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

// print writes an answer as JSON, or as text for people.
func (a *apiFlags) print(out io.Writer, answer any, text func(io.Writer)) error {
	if a.asJSON {
		return display.JSON(out, answer)
	}
	buffered := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	text(buffered)
	return buffered.Flush()
}

// printResult writes what a command has done: a sentence for people, or the fields.
func (a *apiFlags) printResult(out io.Writer, sentence string, fields map[string]string) error {
	return a.print(out, fields, func(out io.Writer) { fmt.Fprintln(out, sentence) })
}

// apiCommand completes a command that asks a server; run gets its arguments.
func apiCommand(a *apiFlags, cmd *cobra.Command, run func(ctx context.Context, out io.Writer, args []string) error) *cobra.Command {
	if cmd.Args == nil {
		cmd.Args = noArguments
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if err = a.open(cmd.Flags()); err != nil {
			return err
		}
		return certs.Explain(run(cmd.Context(), cmd.OutOrStdout(), args))
	}
	a.flags(cmd.Flags())
	return cmd
}

// operatorName is the person at this terminal, for the audit record.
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

// maxCell is how many characters of a name a table shows: a longer one would push the other columns
// out of sight. qiao tx show and --json have all of it.
const maxCell = 60

// cell is a text for a column of a table.
func cell(text string) string { return display.OrDash(clip.EllipsisRunes(text, maxCell)) }

// isGone reports whether a server knows no such transaction, and isUnavailable whether it may know that later.
func isGone(err error) bool        { return hasCode(err, operator.CodeNotFound) }
func isUnavailable(err error) bool { return hasCode(err, operator.CodeUnavailable) }

func hasCode(err error, code string) bool {
	var failure *operator.Error
	return errors.As(err, &failure) && failure.Code == code
}

// listCommand completes a command that lists items, as many as limit, from cursor on.
func listCommand[T any](a *apiFlags, cmd *cobra.Command, limit *int, cursor *string,
	ask func(context.Context) (operator.Page[T], error), show func(io.Writer, operator.Page[T]),
) *cobra.Command {
	cmd.Flags().IntVar(limit, "limit", 50, "maximum number of results")
	cmd.Flags().StringVar(cursor, "cursor", "", "continue from this cursor, which the previous page printed")
	return apiCommand(a, cmd, func(ctx context.Context, out io.Writer, _ []string) error {
		page, err := collect(*limit, *cursor, cmd.ErrOrStderr(), func(most int, from string) (operator.Page[T], error) {
			*limit, *cursor = most, from
			return ask(ctx)
		})
		if err != nil {
			return err
		}
		return a.print(out, page, func(out io.Writer) { show(out, page) })
	})
}

// collect asks for pages until it has as many items as the limit allows. It reports its
// progress, since few of very many may match.
func collect[T any](limit int, cursor string, progress io.Writer, ask func(limit int, cursor string) (operator.Page[T], error)) (all operator.Page[T], err error) {
	if limit < 1 {
		return all, usageError{fmt.Errorf("--limit %d: want 1 or more", limit)}
	}
	all.Items, all.Next = []T{}, cursor
	told := time.Now()
	for {
		page, err := ask(min(limit-len(all.Items), operator.MaxPage), all.Next)
		if err != nil {
			return all, err
		}
		all.Items, all.Next = append(all.Items, page.Items...), page.Next
		if page.Next == "" || len(all.Items) >= limit {
			return all, nil
		}
		if time.Since(told) > 2*time.Second {
			told = time.Now()
			fmt.Fprintf(progress, "still searching; %d found\n", len(all.Items))
		}
	}
}
