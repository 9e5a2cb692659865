package main

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/load"
)

// compareHTTP runs the same TCC load over HTTP and over Seata's protocol, and prints both reports and the ratio of
// their rates.
func (f *benchFlags) compareHTTP(cmd *cobra.Command, progress func(load.Progress)) error {
	o := f.options
	otherModeRequested := cmd.Flags().Changed("mode") && o.Mode != load.TCC
	if f.bare || otherModeRequested {
		return usageError{errors.New("--http measures TCC on a server: leave out --mode and --bare")}
	}
	o.Mode = load.TCC

	// HTTP runs first, because it fails if the server's settings do not allow it.
	overHTTP, err := load.Run(cmd.Context(), o, progress)
	if errors.Is(err, load.ErrOptions) {
		return usageError{err}
	}
	if err != nil {
		return err
	}

	o.Participant = "" // without an HTTP participant, the load uses Seata's protocol
	overSeata, err := load.Run(cmd.Context(), o, progress)
	if err != nil {
		return err
	}

	out := cmd.OutOrStdout()
	ratio := 0.0
	if overSeata.TxPerS > 0 {
		ratio = overHTTP.TxPerS / overSeata.TxPerS
	}
	if f.json {
		return json.NewEncoder(out).Encode(map[string]any{"http": overHTTP, "seata": overSeata, "ratio": ratio})
	}
	fmt.Fprint(out, "\nover HTTP:")
	_, _ = overHTTP.WriteTo(out) // only the last write is checked for errors
	fmt.Fprint(out, "\nover Seata's protocol:")
	_, _ = overSeata.WriteTo(out)
	_, err = fmt.Fprintf(out, "\nHTTP reaches %.0f %% of the rate of Seata's protocol\n", 100*ratio)
	return err
}
