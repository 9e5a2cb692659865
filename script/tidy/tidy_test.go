package tidy

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
)

const (
	module = "github.com/qiao-tx/qiao"
	root   = "../.."
)

func TestTheTreeIsTidy(t *testing.T) {
	findings, err := Check(os.DirFS(root), module, Packages())
	require.NoError(t, err)
	for _, f := range findings {
		t.Error(f)
	}
}

// Each rule must report a tree that violates it, and must report nothing for a tree that obeys it.
func TestRules(t *testing.T) {
	datadriven.Walk(t, "testdata/rules", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var rows []Package
			for _, arg := range d.CmdArgs {
				row := Package{Path: arg.Key, Imports: arg.Vals}
				row.Path, row.Pure = strings.CutSuffix(arg.Key, "!")
				rows = append(rows, row)
			}
			findings, err := Check(parseFixtureTree(d.Input), "example.org/m", rows)
			require.NoError(t, err)
			var b strings.Builder
			for _, f := range findings {
				fmt.Fprintln(&b, f)
			}
			if b.Len() == 0 {
				return "tidy\n"
			}
			return b.String()
		})
	})
}

// parseFixtureTree builds a file tree from input in which each file starts with a line "-- name --". A line such as
// "@80" stands for 80 empty lines.
func parseFixtureTree(input string) fs.FS {
	tree := fstest.MapFS{}
	var name string
	for line := range strings.Lines(input) {
		switch {
		case strings.HasPrefix(line, "-- "):
			name = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(line), "-- "), " --")
			tree[name] = &fstest.MapFile{}
		case strings.HasPrefix(line, "@"):
			var n int
			fmt.Sscanf(line, "@%d", &n)
			tree[name].Data = append(tree[name].Data, strings.Repeat("\n", n)...)
		default:
			tree[name].Data = append(tree[name].Data, line...)
		}
	}
	return tree
}
