package main

import (
	"github.com/spf13/cobra"
)

func newFrameCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "frame",
		Short: "Decode, encode and watch frames of Seata's protocol",
		Long: `frame decodes and encodes frames of Seata's protocol, and shows live traffic.
See protocol/FRAME.md for the objects that it prints and reads.`,
		Example: `  echo dada0100000010001003010000000001 | qiao frame decode
  tcpdump -i lo -w - tcp port 8091 | qiao frame decode
  qiao frame proxy 127.0.0.1:8092 127.0.0.1:8091`,
		// The maximum edit distance at which a subcommand is suggested for a typo.
		SuggestionsMinimumDistance: 2,
		Args:                       rejectUnknownSubcommand,
		RunE:                       func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newFrameDecodeCommand(), newFrameEncodeCommand(), newFrameProxyCommand())
	return cmd
}
