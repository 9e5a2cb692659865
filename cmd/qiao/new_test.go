package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/starter"
	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func newService(args ...string) (string, error) {
	root := newRootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&bytes.Buffer{})
	root.SetArgs(append([]string{"new", "service"}, args...))
	err := root.Execute()
	return out.String(), err
}

// repositoryRoot is the root of the source tree, relative to this package.
const repositoryRoot = "../.."

// starterErrorTest is the source of a test that is added to a generated starter's package. It checks that a failure to
// open or to serve is returned as an error, and does not panic. It also checks that the starter's own test detects a
// dropped context.
const starterErrorTest = `package main

import (
	"context"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/server/servertest"
)

func mayDrop(ctx context.Context) context.Context {
	if os.Getenv("DROP_CONTEXT") != "" {
		return context.Background()
	}
	return ctx
}

func TestADroppedContextIsFound(t *testing.T) {
	t.Setenv("DROP_CONTEXT", "1")
	out, err := exec.Command(os.Args[0], "-test.run=TestTransfer/atomic").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "txtest: the flow fails") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestWhatGoesWrong(t *testing.T) {
	cfg := Config{Name: "one", Coordinator: servertest.Start(t), DB: t.TempDir() + "/one.db"}
	q, err := qiao.Connect(t.Context(), cfg.Name, cfg.Coordinator)
	if err != nil {
		t.Fatal(err)
	}
	s := &Service{q: q}
	if err := q.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if s.accounts, err = openAccounts(t.Context(), q, cfg); err == nil {
		t.Error("opened with a closed App")
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	if _, err := startServer(taken.Addr().String(), s); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("serve: %v", err)
	}
}
`

// allowDrop patches a starter so that an environment variable makes it drop the context of a call. The same binary then
// serves both cases, and is linked only once.
func allowDrop(t *testing.T, file string) {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	text = bytes.Replace(text, []byte("s.peer.add(ctx,"), []byte("s.peer.add(mayDrop(ctx),"), 1)
	require.NoError(t, os.WriteFile(file, text, 0o600))
}

// A starter for each framework and for each mode must compile and pass go vet. Its own test must pass too, which runs
// one transaction that commits and others that roll back. Each framework and each mode has a separate template file,
// and cmd/qiao/internal/starter checks that all their combinations fit together.
func TestEveryStarterWorks(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	testenv.UsesTree()
	root := t.TempDir()
	tree, err := filepath.Abs(repositoryRoot)
	require.NoError(t, err)
	work := []string{"work", "init", tree, filepath.Join(tree, "client/dubbo")} // Go has already compiled these modules
	// Run go vet separately, because "go test -vet=all" would not reuse the cached results of go vet for the libraries.
	vet := []string{"vet"}
	test := []string{"test", "-vet=off", "-ldflags=-s -w", "-v"}
	for i, rpc := range starter.RPCs() {
		mode := starter.Modes()[i%len(starter.Modes())]
		dir := filepath.Join(root, rpc)
		out, err := newService("order", "--module", "example.com/"+rpc, "--rpc", rpc, "--mode", mode, "--dir", dir, "--replace", repositoryRoot, "--json")
		require.NoError(t, err)
		var answer struct {
			Dir, RPC, Mode string
			Files          []string
			Tidy           bool
		}
		require.NoError(t, json.Unmarshal([]byte(out), &answer))
		assert.Equal(t, []any{dir, rpc, mode, true}, []any{answer.Dir, answer.RPC, answer.Mode, answer.Tidy})
		assert.Contains(t, answer.Files, "service_test.go")
		require.NoError(t, os.WriteFile(filepath.Join(dir, "wrong_test.go"), []byte(starterErrorTest), 0o600))
		allowDrop(t, filepath.Join(dir, "service.go"))
		work, vet, test = append(work, "./"+rpc), append(vet, "./"+rpc+"/..."), append(test, "./"+rpc+"/...")
	}
	for _, args := range [][]string{work, test, vet} {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = root
		text, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", text)
		if args[0] == "test" {
			assert.Equal(t, len(starter.RPCs()), strings.Count(string(text), "--- PASS: TestTransfer/not_enough_here"))
			assert.Equal(t, len(starter.RPCs()), strings.Count(string(text), "--- PASS: TestTransfer/atomic"))
		}
	}
}

func TestNewServiceTellsWhatIsNext(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "order")
	out, err := newService("order", "--dir", dir, "--replace", repositoryRoot, "--no-tidy")
	require.NoError(t, err)
	assert.Equal(t, "order is ready. Next:\n  cd "+dir+"\n  go mod tidy\n  go test ./...\nIts README.md says what to change.\n", out)
}

func TestNewServiceQuotesTheDirectory(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "it's mine")
	out, err := newService("order", "--dir", dir, "--replace", repositoryRoot, "--no-tidy")
	require.NoError(t, err)
	assert.Contains(t, out, "\n  cd '"+filepath.Dir(dir)+"/it'\\''s mine'\n")
}

// If Go rejects the module, the generated files are kept, and the error includes Go's reason.
func TestNewServiceTellsWhyGoRefuses(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "order")
	_, err := newService("order", "--module", "con", "--dir", dir, "--replace", repositoryRoot)
	require.ErrorContains(t, err, "fix the errors below, and run it again\ngo: malformed module path \"con\"")
	assert.FileExists(t, filepath.Join(dir, "go.mod"))
}

func TestNewServiceRefusesWhatItCannotUse(t *testing.T) {
	t.Parallel()
	full := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(full, "main.go"), nil, 0o600))
	for _, c := range []struct {
		args  []string
		usage bool
		says  string
	}{
		{nil, true, "wants one NAME, got 0"},
		{[]string{"a", "b"}, true, "wants one NAME, got 2"},
		{[]string{"order", "--replace", "/nowhere"}, true, "there is no source of Qiao"},
		{[]string{"Order", "--replace", repositoryRoot}, true, `invalid name "Order"`},
		{[]string{"order", "--rpc", "soap", "--replace", repositoryRoot}, true, `invalid rpc "soap": want one of`},
		{[]string{"order", "--mode", "2pc", "--replace", repositoryRoot}, true, `invalid mode "2pc": want one of`},
		{[]string{"order", "--dir", full, "--replace", repositoryRoot}, false, "is there already and not empty"},
	} {
		_, err := newService(c.args...)
		require.ErrorContains(t, err, c.says)
		assert.Equal(t, c.usage, errors.As(err, new(usageError)), "%v", c.args)
	}
	assert.Equal(t, exitUsage, run([]string{"new", "servce"}))
}

// Inside a checkout of Qiao, the new module uses that checkout. Elsewhere, it requires the program's version. If that
// version is not a release, the error names the flag to use.
func TestWhichVersionsAModuleCanRequire(t *testing.T) {
	root, err := filepath.Abs(repositoryRoot)
	require.NoError(t, err)
	elsewhere := t.TempDir()
	for version, isRelease := range map[string]bool{
		"v0.1.0": true, "v1.2.3-rc.1": true, "(devel)": false, "unknown": false, "v0.1.0+dirty": false,
		"v0.0.0-20260101000000-abcdefabcdef": false,
	} {
		t.Chdir(filepath.Join(root, "cmd"))
		var f newServiceFlags
		require.NoError(t, f.chooseVersion(build.Info{Version: version}))
		assert.Equal(t, starter.Options{Version: "v0.0.0", Replace: root}, f.options)
		t.Chdir(elsewhere)
		f = newServiceFlags{}
		err := f.chooseVersion(build.Info{Version: version})
		if isRelease {
			require.NoError(t, err)
			assert.Equal(t, starter.Options{Version: version}, f.options)
			continue
		}
		if assert.ErrorContains(t, err, "no released version") {
			assert.ErrorContains(t, err, "give --replace DIR")
			assert.ErrorAs(t, err, new(usageError))
		}
	}
}
