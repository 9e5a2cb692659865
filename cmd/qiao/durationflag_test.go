package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDurationFlags(t *testing.T) {
	list, _, err := newRootCommand().Find([]string{"tx", "list"})
	require.NoError(t, err)
	flags := list.Flags()
	require.NotContains(t, flags.FlagUsages(), "(default 0")
	require.NoError(t, flags.Set("older-than", "30d"))
	require.Equal(t, "720h0m0s", flags.Lookup("older-than").Value.String())
	require.ErrorContains(t, flags.Set("older-than", "30"), "want a duration with its unit")
}
