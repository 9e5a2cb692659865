package child

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

// IsolatedAddress is the address that an isolated process has in addition to loopback. It is reserved for documentation
// (RFC 5737), so no real host uses it.
const IsolatedAddress = "192.0.2.1"

// ErrNotIsolated means that the machine or its security policy does not allow creating a network namespace.
var ErrNotIsolated = errors.New("a network namespace cannot be made: it takes root, or user namespaces for everybody, and the command ip (apt-get install iproute2)")

// exitNoNetwork is the exit code of networkScript if it cannot set up the network.
const exitNoNetwork = 125

// networkScript sets up the network in a new namespace, and then runs its arguments as a command. It creates a veth
// pair: one end has IsolatedAddress, and the peer only keeps the link up.
const networkScript = `PATH=$PATH:/usr/sbin:/sbin
ip link set lo up && ip link add qiao0 type veth peer name qiao1 &&
ip addr add ` + IsolatedAddress + `/24 dev qiao0 && ip link set qiao0 up && ip link set qiao1 up || exit 125
exec "$@"`

// Isolated runs cmd in a private network namespace that has only loopback and IsolatedAddress. No traffic enters or
// leaves the namespace, so the servers that cmd starts may safely listen on all interfaces. The namespace disappears
// when its last process exits.
func Isolated(cmd *exec.Cmd) error { return IsolatedBy(networkScript, cmd) }

// IsolatedBy is like [Isolated], but the given shell script sets up the network and any mounts. The script must end
// with exec "$@", or exit with code 125 if the machine does not allow the setup. If it begins with "mount
// --make-rprivate /", its mounts also disappear when the last process exits.
func IsolatedBy(script string, cmd *exec.Cmd) error {
	// The argument after the script becomes its $0, so "$@" is the original command.
	cmd.Args = slices.Concat([]string{"sh", "-c", script, "sh", cmd.Path}, cmd.Args[1:])
	shell, err := exec.LookPath("sh")
	if err != nil {
		return err
	}
	cmd.Path = shell
	cmd.SysProcAttr = dieWithParent()
	cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWNET | syscall.CLONE_NEWNS
	if os.Geteuid() != 0 {
		// Without root, a user namespace makes this user root inside, which allows
		// setting up the network.
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Geteuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getegid(), Size: 1}}
	}
	err = cmd.Run()
	var exit *exec.ExitError
	setupFailed := errors.As(err, &exit) && exit.ExitCode() == exitNoNetwork
	if errors.Is(err, fs.ErrPermission) || setupFailed {
		return errors.Join(ErrNotIsolated, err)
	}
	return err
}
