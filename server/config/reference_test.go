package config

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
)

var update = flag.Bool("update", false, "write the table of settings into the documentation")

// checkDocSection compares the generated section of a documentation page with text. With the flag -update, it writes
// text into that section instead.
func checkDocSection(t *testing.T, page, name, text string) {
	t.Helper()
	path := "../../docs/" + page
	begin := "<!-- " + name + ": written by go test ./server/config -update -->\n"
	end := "<!-- end of " + name + " -->"
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	before, rest, ok := strings.Cut(string(b), begin)
	require.True(t, ok)
	written, after, ok := strings.Cut(rest, end)
	require.True(t, ok)
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(before+begin+text+end+after), 0o644))
		return
	}
	require.Equal(t, text, written, "docs/%s is stale: run go test ./server/config -update", page)
}

// The documentation lists every setting with its current default, help text and Seata aliases.
func TestDocumentationListsAllSettings(t *testing.T) {
	var table strings.Builder
	table.WriteString("| Key | Default | Meaning | Seata's name |\n|---|---|---|---|\n")
	defaults := Default()
	for _, s := range Settings(&defaults) {
		var seata []string
		for _, alias := range s.seataAliases {
			seata = append(seata, "`"+alias.name+"`")
		}
		value := s.String()
		if value != "" {
			value = "`" + value + "`"
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s | %s |\n", s.Key, value, s.Usage, strings.Join(seata, ", "))
	}
	checkDocSection(t, "configuration.md", "settings", table.String())
}

// The documentation describes the effect of each Seata key in a configuration centre, and lists the Qiao settings that
// a centre may contain.
func TestDocumentationListsWhatACentreMayHave(t *testing.T) {
	var used, unused, own strings.Builder
	used.WriteString("| Seata's key | In a Go client | In the server | A change takes effect |\n|---|---|---|---|\n")
	unused.WriteString("| Seata's key | Why it sets nothing |\n|---|---|\n")
	own.WriteString("| Key | A change takes effect |\n|---|---|\n")
	for _, k := range centre.Keys() {
		name := "`" + k.Name + "`"
		if strings.HasSuffix(k.Name, ".") {
			name = "`" + k.Name + "*`"
		}
		when, server := FromCentre(k.Server), ""
		if k.Server != "" {
			server = "`" + k.Server + "`"
		}
		switch {
		case k.Why != "":
			fmt.Fprintf(&unused, "| %s | %s |\n", name, k.Why)
			continue
		case k.AtOnce:
			when = AtOnce
		case k.Client != "":
			when = AtNextStart
		}
		fmt.Fprintf(&used, "| %s | %s | %s | %s |\n", name, k.Client, server, when)
	}
	defaults := Default()
	for _, s := range Settings(&defaults) {
		if when := FromCentre(s.Key); when != "" {
			fmt.Fprintf(&own, "| `qiao.%s` | %s |\n", s.Key, when)
		}
	}
	checkDocSection(t, "configuration.md", "used keys", used.String())
	checkDocSection(t, "configuration.md", "unused keys", unused.String())
	checkDocSection(t, "configuration.md", "own keys", own.String())
}
