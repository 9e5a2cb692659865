package play

import (
	"context"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/qiao-tx/qiao/internal/child"
)

// inSpring are the services of samples/shop/spring.
var inSpring = []string{"order", "stock"}

// BuildSpring returns the command for Programs.Spring, with more jars on its class path. A Crowd with it calls over
// Dubbo, so it must run in mode AT and under child.Isolated.
func BuildSpring(ctx context.Context, jars ...string) ([]string, error) {
	root, err := findRoot(ctx)
	if err != nil {
		return nil, err
	}
	classpath, err := compile(ctx, root, "spring")
	if err != nil {
		return nil, err
	}
	return javaCommand(strings.Join(append([]string{classpath}, jars...), ":"), "shop.Application"), nil
}

// setSpring has a service run the command of Programs.Spring. at has the addresses of all.
func setSpring(p *child.Process, command []string, coordinator, dsn string, at map[string]string) {
	host, port, _ := net.SplitHostPort(p.Address) // it is a listener's
	p.Command = slices.Concat(command, []string{
		"--spring.profiles.active=" + p.Name, "--coordinator=" + coordinator, "--host=" + host, "--port=" + port, "--dsn=" + dsn,
		"--stock=" + at["stock"], "--account=" + at["account"], "--points=" + at["points"],
	})
	p.Signal = syscall.SIGKILL // it ignores its input, and Dubbo's graceful shutdown takes ten seconds
}
