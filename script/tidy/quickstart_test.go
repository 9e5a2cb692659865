//go:build linux

package tidy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var (
	anyBlock = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$")
	// programName finds the file name in "Save this program as `main.go`".
	programName = regexp.MustCompile("`([\\w/]+\\.go)`")
)

var newcomerPages = []string{"quick-start.md", "services.md"}

// TestQuickStart follows the quick start and its sequel as a reader would. It saves each program, runs each command,
// and compares the output with the page. Only the ports differ, so that the test can run in parallel with other tests.
func TestQuickStart(t *testing.T) {
	testenv.Integration(t)
	testenv.UsesTree()
	r := newReader(t)
	for _, name := range newcomerPages {
		page, err := os.ReadFile(filepath.Join(root, "docs", name))
		require.NoError(t, err)
		r.follow(string(page))
	}
	assert.GreaterOrEqual(t, r.compared, 5, "the pages show fewer outputs than before")
}

// reader holds the state of a reader's terminals.
type reader struct {
	t *testing.T
	// dir is the current directory, and output is the output of the last command.
	dir, output string
	env         []string
	ports       *strings.Replacer
	// servers has the address of each command that the reader leaves running.
	servers  map[string]string
	compared int
}

func newReader(t *testing.T) *reader {
	tree, err := filepath.Abs(root)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.Symlink(tree, filepath.Join(dir, "qiao")))
	// Go's cache keys contain a package's directory, so a replace directive that names the link would compile Qiao again.
	realPath := "='" + tree + "'"
	coordinator := testenv.FreeAddress(t)
	west := testenv.FreeAddress(t)
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "QIAO_") })
	return &reader{
		t:       t,
		dir:     dir,
		env:     append(env, "GOWORK=off", "QIAO_LISTEN="+coordinator, "QIAO_SERVER="+coordinator),
		ports:   strings.NewReplacer("127.0.0.1:8091", coordinator, "127.0.0.1:8082", west, "=../qiao", realPath),
		servers: map[string]string{"./qiao server --data qiao-data\n": coordinator, "go run ./west\n": west},
	}
}

func (r *reader) follow(page string) {
	for _, at := range anyBlock.FindAllStringSubmatchIndex(page, -1) {
		language := page[at[2]:at[3]]
		text := r.ports.Replace(page[at[4]:at[5]])
		switch {
		case language == "go":
			names := programName.FindAllStringSubmatch(page[:at[0]], -1)
			r.save(names[len(names)-1][1], text)
		case language == "sh" && r.servers[text] != "":
			r.start(text, r.servers[text])
		case language == "sh":
			r.run(text)
		case language == "text":
			r.compare(text)
		}
	}
}

func (r *reader) save(name, program string) {
	file := filepath.Join(r.dir, name)
	require.NoError(r.t, os.MkdirAll(filepath.Dir(file), 0o700))
	require.NoError(r.t, os.WriteFile(file, []byte(program), 0o600))
}

// run runs commands and waits for them to finish. It remembers their output and their final working directory.
func (r *reader) run(commands string) {
	cmd := exec.CommandContext(r.t.Context(), "sh", "-ec", commands+"pwd")
	cmd.Dir = r.dir
	cmd.Env = r.env
	out, err := cmd.CombinedOutput()
	require.NoError(r.t, err, "%s%s", commands, out)
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	r.dir = lines[len(lines)-1]
	r.output = string(out)
	assert.NotRegexp(r.t, "WARN|ERROR", r.output, "a newcomer must see no warning")
}

// start runs a server until the test ends, and returns when it listens.
func (r *reader) start(command, address string) {
	server := &child.Process{
		Name:         command,
		Command:      slices.Concat([]string{"env", "-i"}, r.env, []string{"sh", "-ec", command}),
		Dir:          r.dir,
		Address:      address,
		Log:          filepath.Join(r.t.TempDir(), "log"),
		Group:        true, // includes the program that "go run" starts
		StartTimeout: 10 * time.Minute,
	}
	require.NoError(r.t, server.Launch())
	r.t.Cleanup(func() { assert.NoError(r.t, server.Kill()) })
	require.NoError(r.t, server.Await(r.t.Context()))
}

// compare checks that the last output has the lines of the page, in which "…" stands for any text.
func (r *reader) compare(want string) {
	pattern := strings.Join(strings.Fields(regexp.QuoteMeta(want)), `\s+`)
	require.Regexp(r.t, strings.ReplaceAll(pattern, "…", ".*"), r.output)
	r.compared++
}
