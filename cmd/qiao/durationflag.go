package main

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/qiao-tx/qiao/internal/duration"
)

// widenDurations makes the duration flags of cmd and its subcommands take the forms of the server's settings, such as 7d.
func widenDurations(cmd *cobra.Command) {
	widen := func(f *pflag.Flag) {
		if f.Value.Type() != "duration" {
			return
		}
		f.Value = durationFlag{f.Value}
		if f.DefValue == "0s" {
			f.DefValue = "0" // which the help leaves out for any type
		}
	}
	if cmd.Name() != "server" { // its flags are these settings
		cmd.Flags().VisitAll(widen)
		cmd.PersistentFlags().VisitAll(widen)
	}
	for _, sub := range cmd.Commands() {
		widenDurations(sub)
	}
}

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
