package main

import (
	"regexp"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/config"
)

func TestEveryCommandHasAGroup(t *testing.T) {
	t.Parallel()
	root := newRootCommand()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		if !cmd.Hidden {
			assert.True(t, root.ContainsGroup(cmd.GroupID), "%s has no group", cmd.CommandPath())
		}
	}
}

func TestEveryCommandHasAnExample(t *testing.T) {
	t.Parallel()
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		if cmd.Hidden {
			return
		}
		assert.NotEmpty(t, cmd.Example, "%s has no example", cmd.CommandPath())
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	root := newRootCommand()
	root.InitDefaultHelpCmd()
	check(root)
}

func TestServerHelpShowsTheCommonFlags(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--help", "-h"} {
		out, err := command("server", flag)
		require.NoError(t, err)
		assert.ElementsMatch(t, commonServerFlags, listedFlags(out))
		assert.Contains(t, out, `"qiao help server"`)
	}
}

func TestFullHelpAndCompletionListEverySetting(t *testing.T) {
	t.Parallel()
	help, err := command("help", "server")
	require.NoError(t, err)
	listed := listedFlags(help)
	completions, err := command(cobra.ShellCompRequestCmd, "server", "--")
	require.NoError(t, err)
	defaults := config.Default()
	for _, s := range config.Settings(&defaults) {
		assert.Contains(t, listed, s.Flag())
		assert.Contains(t, completions, "--"+s.Flag()+"\t")
	}
}

// listedFlags returns the names of the flags in the section "Flags:" of a command's help.
func listedFlags(help string) (names []string) {
	for _, match := range regexp.MustCompile(`(?m)^  (?:-\w,|   ) --([a-z0-9-]+)`).FindAllStringSubmatch(help, -1) {
		names = append(names, match[1])
	}
	return names
}
