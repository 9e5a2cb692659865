package play

import (
	"context"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/qiao-tx/qiao/internal/child"
)

// springServices lists the services that samples/shop/spring implements.
var springServices = []string{"order", "stock"}

// BuildSpring compiles the Spring Boot services, and returns the command for Programs.Spring with jars added to its
// class path. The services call each other over Dubbo, so a run of RunCrowd that
// uses this command must be in AT mode, and inside the network namespace of
// child.Isolated.
func BuildSpring(ctx context.Context, jars ...string) ([]string, error) {
	root, err := findRoot(ctx)
	if err != nil {
		return nil, err
	}
	classpath, err := compileWithMaven(ctx, root, "spring")
	if err != nil {
		return nil, err
	}
	return javaCommand(strings.Join(append([]string{classpath}, jars...), ":"), "shop.Application"), nil
}

// setSpring configures p to run the command from Programs.Spring. addresses maps each process name to its listen
// address.
func setSpring(p *child.Process, command []string, coordinator, dsn string, addresses map[string]string) {
	host, port, _ := net.SplitHostPort(p.Address) // cannot fail, as the address came from a listener
	p.Command = slices.Concat(command, []string{
		"--spring.profiles.active=" + p.Name, "--coordinator=" + coordinator, "--host=" + host, "--port=" + port, "--dsn=" + dsn,
		"--stock=" + addresses["stock"], "--account=" + addresses["account"], "--points=" + addresses["points"],
	})
	// The application does not exit when its standard input closes, and Dubbo's graceful shutdown takes ten seconds.
	p.Signal = syscall.SIGKILL
}
