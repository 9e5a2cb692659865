package main

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/qiao-tx/qiao/internal/duration"
)

// extendDurationFlags makes the duration flags of cmd and its subcommands accept the same syntax as the server's settings,
// such as 7d.
func extendDurationFlags(cmd *cobra.Command) {
	extend := func(f *pflag.Flag) {
		if f.Value.Type() != "duration" {
			return
		}
		f.Value = durationFlag{f.Value}
		if f.DefValue == "0s" {
			f.DefValue = "0" // the help omits a default of "0" for any flag type
		}
	}
	if cmd.Name() != "server" { // the server's flags already use this syntax
		cmd.Flags().VisitAll(extend)
		cmd.PersistentFlags().VisitAll(extend)
	}
	for _, sub := range cmd.Commands() {
		extendDurationFlags(sub)
	}
}

// durationFlag wraps a standard duration flag, and converts forms such as 7d before passing them on.
type durationFlag struct{ pflag.Value }

func (f durationFlag) Set(text string) error {
	if d, ok := duration.Parse(text); ok {
		text = d.String()
	}
	if f.Value.Set(text) != nil {
		return errors.New("want a duration with its unit, such as 5ms, 90s, 1h30m or 7d")
	}
	return nil
}
