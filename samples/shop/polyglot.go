package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

func newPolyglotCommand() *cobra.Command {
	crowd := play.Crowd{Mode: service.TCC, Customers: 8}
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "polyglot",
		Short: "The shop with account in Python and points in TypeScript, while every process is killed",
		Long: `polyglot runs order and stock in Go, account in Python and points in TypeScript. The
last two join the transactions over HTTP (docs/http.md). While customers order, each
service and the coordinator are killed once. Then the books are checked.

It needs Go, Python, pip, Node.js and npm.`,
		Example: "  go run ./samples/shop polyglot --orders 5000",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 || crowd.Orders < 1 || crowd.Orders > 1_000_000 {
				return usageError{errors.New("want no arguments, and --orders from 1 to 1000000")}
			}
			crowd.Out = cmd.OutOrStdout()
			if asJSON {
				// Standard output is reserved for the JSON report.
				crowd.Out = cmd.ErrOrStderr()
			}
			err := runPolyglot(cmd, crowd)
			hasReport := err == nil || errors.Is(err, play.ErrInconsistent)
			if !asJSON || !hasReport {
				return err
			}
			report := map[string]any{"orders": crowd.Orders, "consistent": err == nil}
			return errors.Join(err, json.NewEncoder(cmd.OutOrStdout()).Encode(report))
		},
	}
	cmd.Flags().IntVar(&crowd.Orders, "orders", 1000, "how many orders are placed")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object at the end, and the progress to standard error")
	return cmd
}

// runPolyglot builds the programs in Go, Python and TypeScript, and places the crowd's orders with them.
func runPolyglot(cmd *cobra.Command, crowd play.Crowd) error {
	binDir, err := os.MkdirTemp("", "qiao-shop-bin-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(binDir)
	fmt.Fprintln(cmd.ErrOrStderr(), "building the programs")
	crowd.Programs, err = play.BuildPolyglot(cmd.Context(), play.Programs{})
	if err != nil {
		return err
	}
	crowd.Programs, err = play.Build(cmd.Context(), binDir, play.Config{Programs: crowd.Programs})
	if err != nil {
		return err
	}
	return play.RunCrowd(cmd.Context(), crowd)
}
