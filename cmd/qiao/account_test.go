package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// testUser runs commands as one user of a machine, with a separate home directory and environment.
type testUser struct {
	t    *testing.T
	home string
	// token is the value of QIAO_TOKEN in the user's environment. It may be empty.
	token string
}

// run executes a command with stdin as its standard input. It returns the output, followed by the error's text if the
// command fails.
func (p *testUser) run(stdin string, args ...string) (out string, succeeds bool) {
	p.t.Helper()
	p.t.Setenv("HOME", p.home)
	p.t.Setenv("XDG_CONFIG_HOME", p.home)
	p.t.Setenv("QIAO_TOKEN", p.token)
	var all bytes.Buffer
	root := newRootCommand()
	root.SetIn(strings.NewReader(stdin))
	root.SetOut(&all)
	root.SetErr(&all)
	root.SetArgs(args)
	err := root.ExecuteContext(p.t.Context())
	if err != nil {
		all.WriteString(err.Error())
	}
	return all.String(), err == nil
}

func (p *testUser) succeeds(lines string, args ...string) string {
	p.t.Helper()
	out, ok := p.run(lines, args...)
	require.True(p.t, ok, "%v: %s", args, out)
	return out
}

// runDoctor runs "qiao doctor", which must succeed. It retries after a slow failure, because the cause may be another
// node that missed the doctor's timeout of two seconds.
func (p *testUser) runDoctor(server string) string {
	p.t.Helper()
	for first := time.Now(); ; {
		began := time.Now()
		out, ok := p.run("", "doctor", "--server", server)
		if ok || time.Since(began) < 2*time.Second || time.Since(first) > serverPatience {
			require.True(p.t, ok, "doctor: %s", out)
			return out
		}
	}
}

func (p *testUser) fails(says, lines string, args ...string) {
	p.t.Helper()
	out, ok := p.run(lines, args...)
	require.False(p.t, ok, "%v: %s", args, out)
	require.Contains(p.t, out, says)
}

// All nodes of a cluster share the same accounts, no matter which node received a change.
func TestAccountsOfACluster(t *testing.T) {
	testenv.Integration(t)
	c := startCluster(t)
	leads, others := c.leader()
	follower := c.running[others[0]].address
	other := c.running[others[1]].address
	leader := c.running[leads].address
	for _, data := range c.dataDirs { // a node writes its first-account token when it is ready
		require.Eventually(t, func() bool { _, err := os.Stat(filepath.Join(data, "first-account-token")); return err == nil }, serverPatience, 10*time.Millisecond)
	}
	ann := &testUser{t: t, home: t.TempDir()}
	bob := &testUser{t: t, home: t.TempDir()}
	const password = "correct horse battery"

	require.Contains(t, ann.runDoctor(follower), "qiao account first")
	ann.succeeds("", "tx", "list", "--server", follower)
	ann.fails("at least 12", "short\n", "account", "first", "ann", "--server", follower)
	ann.succeeds(password+"\n", "account", "first", "ann", "--server", follower)
	c.awaitCaughtUp()
	ann.fails("log in", "", "tx", "list", "--server", follower)
	ann.fails("name or the password is wrong", "guessed password\n", "login", "ann", "--server", other)
	ann.succeeds(password+"\n", "login", "ann", "--server", other)
	ann.succeeds("", "tx", "list", "--server", other)
	c.awaitCaughtUp()
	ann.succeeds("", "tx", "list", "--server", leader)
	ann.succeeds(password+"\n", "account", "add", "bob", "--role", "read", "--server", other)
	ann.fails("last administrator", "", "account", "remove", "ann", "--server", other)

	secret := ann.succeeds(password+"\n", "account", "token", "add", "bob", "--about", "a report", "--server", leader)
	bob.token = strings.TrimSpace(secret)
	c.awaitCaughtUp()
	for _, server := range []string{leader, follower, other} {
		bob.succeeds("", "tx", "list", "--server", server)
		bob.runDoctor(server)
		bob.fails("role administer", "", "account", "list", "--server", server)
	}
	require.Contains(t, ann.succeeds("", "account", "token", "list", "--server", other), "a report")
	require.JSONEq(t, `{"name": "bob", "role": "operate"}`, ann.succeeds("", "account", "role", "bob", "operate", "--json", "--server", other))
	ann.succeeds("", "account", "remove", "bob", "--server", other)
	require.Eventually(t, func() bool { _, may := bob.run("", "tx", "list", "--server", leader); return !may }, serverPatience, 100*time.Millisecond)
	record := ann.succeeds("", "tx", "audit", "--server", other)
	for _, change := range []string{"add-account", "a report", "remove-account"} {
		require.Contains(t, record, change)
	}
	ann.succeeds("", "logout", "--server", other)
	ann.fails("nobody has logged in", "", "logout", "--server", leader)
	ann.fails("log in", "", "tx", "list", "--server", other)

	// Ann has forgotten her password, and there is no other administrator who could reset it.
	c.running[others[0]].signal(syscall.SIGTERM)
	require.Equal(t, 0, c.running[others[0]].exitCode())
	c.extraFlags = []string{"--accounts-recover"}
	c.start(others[0])
	token := filepath.Join(c.dataDirs[others[0]], "first-account-token")
	require.Eventually(t, func() bool { _, err := os.Stat(token); return err == nil }, serverPatience, 10*time.Millisecond)
	ann.succeeds("another long password\n", "account", "first", "zoe", "--server", follower)
	require.NoFileExists(t, token)
	c.awaitCaughtUp()
	ann.succeeds("another long password\n", "login", "zoe", "--server", other)
	ann.succeeds(password+"\n", "account", "password", "ann", "--server", other)
	ann.succeeds(password+"\n", "login", "ann", "--server", leader)
}
