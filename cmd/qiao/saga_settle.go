package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/display"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func newSagaSettleCommand() *cobra.Command {
	var db sagaDatabase
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "settle ID",
		Short: "Close the open questions of an ended saga",
		Long: `An ended saga can leave open questions: a step in doubt, or a signal, such as a payment,
that is unread or uncovered. The log keeps such a saga, however old it is.

Find these sagas with "qiao saga list --unsettled", and deal with each, for example
with a refund. Then run settle. It closes all open questions of the saga, so that they
are not listed, retried or passed to a handler, and the saga is deleted when it is old.`,
		Example: `  qiao saga settle 019b7502c3a81f4e6d20b95c7a --dsn 'app:secret@tcp(127.0.0.1:3306)/orders'`,
		Args:    oneSagaID,
		RunE: func(cmd *cobra.Command, args []string) error {
			return db.withLog(func(cfg sagalog.Config) error {
				s, err := sagalog.Settle(cmd.Context(), cfg, args[0])
				if errors.Is(err, sagalog.ErrNotFound) {
					return sagaNotFound(args[0])
				}
				if err != nil {
					return err
				}
				if asJSON {
					return display.JSON(cmd.OutOrStdout(), s)
				}
				text := fmt.Sprintf("it has no open questions; its state is %s", s.State)
				if s.Unsettled() {
					text = fmt.Sprintf("settled; steps in doubt: %d, signals: %d", len(s.StepsInDoubt), len(s.UnreadSignals)+len(s.UncoveredSignals))
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "saga %s: %s\n", display.Escape(s.ID), text)
				return err
			})
		},
	}
	db.addFlags(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the saga, with the questions that were open, as one JSON object")
	return cmd
}
