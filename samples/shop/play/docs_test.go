//go:build linux

package play_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const (
	root     = "../../.."
	tutorial = root + "/docs/tutorial.md"
)

// blocks returns a page's code blocks whose language matches a pattern.
func blocks(t *testing.T, page, language string) (found []string) {
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	for _, block := range regexp.MustCompile("(?s)```(?:"+language+")\n(.*?)```").FindAllSubmatch(text, -1) {
		found = append(found, string(block[1]))
	}
	require.NotEmpty(t, found)
	return found
}

// excerpt returns a regular expression that matches text with any spacing. A "…" in text matches anything.
func excerpt(text string) *regexp.Regexp {
	pattern := strings.Join(strings.Fields(regexp.QuoteMeta(text)), `\s+`)
	return regexp.MustCompile("(?s)" + strings.ReplaceAll(pattern, "…", ".*?"))
}

func TestTutorialQuotesTheSample(t *testing.T) {
	require.Equal(t, blocks(t, tutorial, `\w+`), blocks(t, root+"/docs/zh/tutorial.md", `\w+`))
	var sources []byte
	for _, pattern := range []string{"../*/*.go", "../java/src/main/java/shop/*.java"} {
		files, err := filepath.Glob(pattern)
		require.NoError(t, err)
		for _, file := range files {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			sources = append(sources, source...)
		}
	}
	for _, block := range blocks(t, tutorial, "go|java") {
		assert.True(t, excerpt(block).Match(sources), "the sample does not have this code:\n%s", block)
	}
}

// The tutorial's commands must run unchanged. The first block may download dependencies. The other blocks run in a
// network namespace, where the tutorial's ports are free and Dubbo cannot be reached from outside.
func TestTutorial(t *testing.T) {
	testenv.NeedJava(t)
	for tool, debian := range map[string]string{"curl": "curl", "mariadb": "mariadb-server", "mariadb-install-db": "mariadb-server"} {
		if _, err := exec.LookPath(tool); err != nil {
			testenv.Missing(t, tool, "apt-get install "+debian)
		}
	}
	var out bytes.Buffer
	bash := func(ctx context.Context, script string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, "bash", "-ec", script)
		cmd.Dir = root
		cmd.Stdout = &out
		cmd.Stderr = &out
		cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "QIAO_") })
		cmd.Env = append(cmd.Env, "TMPDIR="+t.TempDir(), "JAVA_TOOL_OPTIONS="+testenv.MavenOptions)
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		return cmd
	}
	commands := blocks(t, tutorial, "sh")
	require.NoError(t, bash(t.Context(), commands[0]).Run(), "%s", &out)

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // expires only if the commands hang
	defer cancel()
	const afterFailure = `trap 'set +e; if [ -d "$work" ]; then tail -n 30 "$work"/*.log; kill $(jobs -p); wait; exit 1; fi' EXIT` + "\n"
	err := child.Isolated(bash(ctx, afterFailure+strings.Join(commands[1:], "")))
	if errors.Is(err, child.ErrNotIsolated) {
		testenv.Missing(t, "a network namespace", err.Error())
	}
	t.Log(&out)
	require.NoError(t, err)
	for _, want := range blocks(t, tutorial, "text") {
		at := excerpt(want).FindIndex(out.Bytes())
		require.NotNil(t, at, "the output lacks:\n%s", want)
		out.Next(at[1])
	}
}
