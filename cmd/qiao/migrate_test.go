package main

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func migrateIn(args ...string) (out, notes string, err error) {
	root := newRootCommand()
	var stdout, stderr bytes.Buffer
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	root.SetArgs(append([]string{"migrate"}, args...))
	err = root.Execute()
	return stdout.String(), stderr.String(), err
}

func TestMigrate(t *testing.T) {
	dir := t.TempDir()
	const text = `package main

import (
	"context"

	"seata.apache.org/seata-go/pkg/client"
	"seata.apache.org/seata-go/pkg/tm"
)

func main() {
	client.InitPath("seatago.yml")
	println(tm.GetTxName(context.Background()))
}
`
	main := filepath.Join(dir, "main.go")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module example.com/m\n"), 0o600))
	require.NoError(t, os.WriteFile(main, []byte(text), 0o600))
	now := func() string {
		text, err := os.ReadFile(main)
		require.NoError(t, err)
		return string(text)
	}

	out, notes, err := migrateIn(dir)
	require.NoError(t, err)
	assert.Contains(t, out, "\n-\tclient.InitPath(\"seatago.yml\")\n+\tqiaoclient.Open(\"seatago.yml\")\n")
	assert.Contains(t, notes, main+":12: tm.GetTxName: ")
	assert.NotContains(t, out, "Without", "no safeguard is turned off")
	assert.Regexp(t, `\nSeata's coordinator needs Without: client.CheckedCommits\..*qiaoclient.go\.\n$`, notes)
	assert.Contains(t, notes, "&& go mod tidy)")
	assert.Equal(t, text, now(), "it has only shown the change")

	_, _, err = migrateIn("--write", dir)
	require.ErrorContains(t, err, "--dirty")
	require.NoError(t, exec.Command("git", "-C", dir, "init", "-q").Run())
	_, _, err = migrateIn("--write", dir)
	require.ErrorContains(t, err, "go.mod")
	assert.Equal(t, text, now())

	out, _, err = migrateIn("--write", "--dirty", "--json", dir)
	require.NoError(t, err)
	var report migrateReport
	require.NoError(t, json.Unmarshal([]byte(out), &report))
	require.Len(t, report.Files, 2)
	assert.True(t, report.Written)
	assert.Equal(t, "main.go", report.Files[1].File)
	assert.Equal(t, 12, report.Left[0].Line)
	assert.Contains(t, now(), "qiaoclient.Open")

	_, notes, err = migrateIn("--write", "--dirty", dir)
	require.NoError(t, err)
	assert.NotContains(t, notes, "Then:", "nothing is left for it")
	_, _, err = migrateIn("a", "b")
	require.ErrorAs(t, err, new(usageError))
	_, notes, err = migrateIn(filepath.Join(dir, "internal"))
	require.ErrorContains(t, err, "give that directory", notes)
}
