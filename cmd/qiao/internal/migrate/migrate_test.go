package migrate

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Each file in testdata holds programs that are written in the style of seata-go's users, and the expected result of
// their migration.
func TestPrograms(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		dir := t.TempDir()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "file" {
				write(t, dir, d.CmdArgs[0].Key, d.Input+"\n")
				return ""
			}
			plan, err := New(dir, GoGet("v1.2.3"))
			require.NoError(t, err)
			diff, err := plan.Diff()
			require.NoError(t, err)
			require.NoError(t, plan.Write())
			again, err := New(dir, GoGet("v1.2.3"))
			require.NoError(t, err)
			require.Empty(t, again.Files, "it changes what it has written")
			return diff + listed(plan)
		})
	})
}

func write(t *testing.T, dir, name, text string) {
	t.Helper()
	name = filepath.Join(dir, name)
	require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
	require.NoError(t, os.WriteFile(name, []byte(text), 0o644))
}

func listed(p *Plan) string {
	var b strings.Builder
	for _, l := range p.Left {
		fmt.Fprintf(&b, "%s:%d: %s: %s\n", l.File, l.Line, l.What, l.Do)
	}
	for _, s := range p.Next {
		fmt.Fprintf(&b, "%s$ %s\n", s.Dir, s.Command)
	}
	return b.String()
}

const small = `package main

import "seata.apache.org/seata-go/pkg/client"

func main() { client.InitPath("seatago.yml") }
`

// The migration preserves CRLF line endings, a byte-order mark and the file's permissions.
func TestFormOfFiles(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "go.mod", "module example.com/m\n")
	crlf := func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") }
	write(t, dir, "main.go", crlf(small))
	require.NoError(t, os.Chmod(filepath.Join(dir, "main.go"), 0o755))
	plan, err := New(dir, GoGet("v1.2.3"))
	require.NoError(t, err)
	require.NoError(t, plan.Write())
	got, err := os.ReadFile(filepath.Join(dir, "main.go"))
	require.NoError(t, err)
	want := strings.NewReplacer("seata.apache.org/seata-go/pkg/client", "example.com/m/internal/qiaoclient", "client.InitPath", "qiaoclient.Open").Replace(small)
	assert.Equal(t, crlf(want), string(got))
	info, err := os.Stat(filepath.Join(dir, "main.go"))
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o755), info.Mode())
}

// If one file cannot be written, all other files stay unchanged, and no temporary file remains.
func TestAllOrNone(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "go.mod", "module example.com/m\n")
	write(t, dir, "a/main.go", small)
	write(t, dir, "b/main.go", small)
	plan, err := New(dir, GoGet("v1.2.3"))
	require.NoError(t, err)
	require.Len(t, plan.Files, 3)
	write(t, dir, "b/main.go", small+"// edited\n")
	require.ErrorContains(t, plan.Write(), "has changed meanwhile")

	plan, err = New(dir, GoGet("v1.2.3"))
	require.NoError(t, err)
	plan.Files[2].New = bytes.Clone(plan.Files[2].New)
	plan.Files = append(plan.Files, File{Name: "a", New: []byte("x")}) // writing fails, because "a" is a directory
	require.ErrorContains(t, plan.Write(), "as they were")
	for name, want := range map[string]string{"a/main.go": small, "b/main.go": small + "// edited\n"} {
		got, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		assert.Equal(t, want, string(got), name)
	}
	assert.NoFileExists(t, filepath.Join(dir, "internal/qiaoclient/qiaoclient.go"))
	drafts, err := filepath.Glob(filepath.Join(dir, "*", ".qiao*"))
	require.NoError(t, err)
	assert.Empty(t, drafts)
}

func TestWrongDirectories(t *testing.T) {
	dir := t.TempDir()
	_, err := New(filepath.Join(dir, "missing"), GoGet("v1.2.3"))
	require.ErrorIs(t, err, os.ErrNotExist)
	_, err = New(dir, GoGet("v1.2.3"))
	require.ErrorContains(t, err, "go mod init")
	write(t, dir, "go.mod", "module example.com/m\n")
	write(t, dir, "sub/x.go", small)
	_, err = New(filepath.Join(dir, "sub"), GoGet("v1.2.3"))
	require.ErrorContains(t, err, dir+": give that directory")
	require.ErrorIs(t, CheckCommitted(t.Context(), dir), ErrNotCommitted)
}

// The upgrade that migrate announces must be the one that the adapter causes.
func TestOldestDubboGoIsTheAdaptersRequirement(t *testing.T) {
	goMod, err := os.ReadFile("../../../../client/dubbo/go.mod")
	require.NoError(t, err)
	assert.Contains(t, string(goMod), "\t"+dubboGoModule+" "+oldestDubboGo+"\n")
}
