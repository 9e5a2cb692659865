package testenv

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	// NamespaceAddress is the non-loopback address of a process in a network namespace. RFC 5737 reserves it for
	// documentation, so no real host uses it.
	NamespaceAddress = "192.0.2.1"
	// namespaceVariable is the environment variable that is set for the process inside the namespace.
	namespaceVariable = "QIAO_TEST_IN_NAMESPACE"
	// namespaceSetupFailed is the exit code of namespaceScript if it cannot set up the network.
	namespaceSetupFailed = 125
)

// namespaceScript sets up the network of a new namespace, and then runs a command. It creates a veth pair: one end gets
// NamespaceAddress, and the second end only keeps the link up.
const namespaceScript = `PATH=$PATH:/usr/sbin:/sbin
ip link set lo up && ip link add qiao0 type veth peer name qiao1 &&
ip addr add ` + NamespaceAddress + `/24 dev qiao0 && ip link set qiao0 up && ip link set qiao1 up || exit 125
exec "$@"`

// InNamespace reports whether this process was started by RunInNamespace.
func InNamespace() bool { return os.Getenv(namespaceVariable) != "" }

// RunInNamespace runs the test t a second time, in a child process with a private network namespace. That network has
// only the loopback interface and NamespaceAddress. The namespace disappears when its last process ends, even after a
// crash.
//
// The namespace is isolated from all other networks, so servers in it may listen on all interfaces and on fixed ports.
// For the same reason, nothing can be downloaded there. The first run must do any work that needs the network, and pass
// the results in environment, as "name=value".
//
// Creating a namespace requires root, or unprivileged user namespaces. Without that
// permission, the test is skipped, or fails in CI (see Missing).
func RunInNamespace(t *testing.T, environment ...string) {
	t.Helper()
	Integration(t)
	runPattern := "^" + t.Name() + "$"
	if _, subtests, hasSubtests := strings.Cut(flag.Lookup("test.run").Value.String(), "/"); hasSubtests {
		runPattern += "/" + subtests
	}
	// The argument after the script becomes its $0, so "$@" is this test binary with
	// its flags.
	args := []string{"-c", namespaceScript, "sh", os.Args[0], "-test.run=" + runPattern, "-test.v", "-test.count=1"}
	if deadline, ok := t.Deadline(); ok {
		// Let the child time out first, so that its stack dump shows where it was stuck.
		args = append(args, fmt.Sprint("-test.timeout=", time.Until(deadline)-5*time.Second))
	}

	// Tell the race detector to ignore the known races in third-party libraries.
	suppressionsFile := filepath.Join(t.TempDir(), "races-of-others")
	if err := os.WriteFile(suppressionsFile, []byte(RacesOfOthers), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", args...)
	// Shared servers that the environment names are unreachable from the namespace.
	cmd.Env = WithoutServers(os.Environ())
	cmd.Env = append(cmd.Env, namespaceVariable+"=1", "GORACE=suppressions="+suppressionsFile+" "+os.Getenv("GORACE"))
	cmd.Env = append(cmd.Env, environment...)
	attr, err := inNewNetwork()
	if err != nil {
		Missing(t, "a network namespace", "run the tests on Linux")
	}
	cmd.SysProcAttr = attr
	var output bytes.Buffer
	cmd.Stdout = io.MultiWriter(&output, t.Output()) // with -v, a long test shows its progress
	cmd.Stderr = cmd.Stdout

	err = cmd.Run()
	out := output.Bytes()
	var exitErr *exec.ExitError
	setupFailed := errors.As(err, &exitErr) && exitErr.ExitCode() == namespaceSetupFailed
	if errors.Is(err, fs.ErrPermission) || setupFailed {
		Missing(t, fmt.Sprintf("a network namespace (%v: %s)", err, bytes.TrimSpace(out)),
			"apt-get install iproute2, and run the tests as root or where users may make namespaces")
	}
	switch {
	case err != nil:
		t.Fatalf("in the namespace: %v", err)
	case !bytes.Contains(out, []byte("--- PASS: "+t.Name())) && !bytes.Contains(out, []byte("--- SKIP: "+t.Name())):
		t.Fatal("in the namespace no such test ran")
	}
}
