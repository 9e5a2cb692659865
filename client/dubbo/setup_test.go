package dubbo_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// setupVariable is set in a process that runs one test of Setup, which changes the whole process for good.
const setupVariable = "QIAO_TEST_DUBBO_SETUP"

// inOwnProcess runs the calling test in a new process, and returns that process's output. In that process, it calls test.
func inOwnProcess(t *testing.T, test func()) (output string, isParent bool) {
	t.Helper()
	if os.Getenv(setupVariable) != "" {
		test()
		return "", false
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=3m")
	cmd.Env = append(os.Environ(), setupVariable+"=1")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out), true
}

type closerFunc func(context.Context) error

func (f closerFunc) Close(ctx context.Context) error { return f(ctx) }

// These options leave the choice of filters to dubbo-go and Setup.
var (
	noServerFilters = server.WithFilter("")
	noClientFilters = client.WithFilter("")
)

func TestSetupAddsTheFiltersAndKeepsTheDefaults(t *testing.T) {
	inOwnProcess(t, func() {
		dubbo.Setup(closerFunc(func(context.Context) error { return nil }))
		in := xid.NewContext(t.Context(), theXID)
		onEachTransport(t, func(t *testing.T, p transport) {
			for name, filters := range map[string]server.ServiceOption{"default": noServerFilters, "own": server.WithFilter("tps"), "qiao": server.WithFilter(dubbo.ProviderFilters)} {
				t.Run(name, func(t *testing.T) {
					echo := p.dial(t, p.serve(t, &Echo{}, nil, filters, server.WithTpsLimiter("by-name")), noClientFilters)
					got, err := echo.where(in, "x")
					require.NoError(t, err)
					assert.Equal(t, "x: "+theXID+" AT", got)
					assert.ErrorContains(t, echo.calling("over")(t.Context()), rejected, "also outside of a transaction")
				})
			}
			t.Run("token", func(t *testing.T) {
				echo := p.dial(t, p.serve(t, &Echo{}, nil, noServerFilters, server.WithToken("secret")), noClientFilters)
				assert.ErrorContains(t, echo.calling("x")(in), "Invalid token")
			})
		})
	})
}

// Silent is a service whose method has no result.
type Silent struct{}

func (*Silent) Where(context.Context, string) error { return nil }

func TestSetupFailsEveryCallWhoseHandlerHasNotRun(t *testing.T) {
	inOwnProcess(t, func() {
		// The provider of a saga's step or of a message may not use Qiao. These providers come before Setup, and so have no filter.
		serve := func(name string, p transport, handler any) (dial func() remote) {
			t.Run(name, func(sub *testing.T) {
				address := p.serve(sub, handler, nil, noServerFilters, server.WithTpsLimiter("by-name"))
				dial = func() remote { return p.dial(t, address, noClientFilters, client.WithInterface(p.iface(sub))) }
			})
			return dial
		}
		dialSilent := serve("silent", transports()[0], &Silent{})
		dialDubbo := serve("dubbo", transports()[0], &Echo{})
		dialTriple := serve("triple", transports()[1], &Echo{})
		dubbo.Setup(closerFunc(func(context.Context) error { return nil }))
		dubbo.Register(dubbo.Config{}) // This must not undo Setup.
		silent, echoes := dialSilent(), []remote{dialDubbo(), dialTriple()}
		for mode, run := range modes(t) {
			assert.NoError(t, run(silent.calling("x")), mode)
			for _, echo := range echoes {
				require.NoError(t, run(echo.calling("x")), mode)
				assert.Error(t, run(echo.calling("over")), mode)
			}
		}

		onEachTransport(t, func(t *testing.T, p transport) {
			echo := p.dial(t, p.serve(t, &Echo{}, nil, noServerFilters, server.WithTpsLimiter("all"), server.WithTpsLimitRejectedHandler("fixed")), noClientFilters)
			assert.NoError(t, echo.calling("x")(t.Context()), "an ordinary call keeps its fallback value")
			for mode, run := range modes(t) {
				assert.ErrorContains(t, run(echo.calling("x")), rejected, mode)
			}
		})
	})
}

func TestSetupKeepsAnAttachedHTTPHandler(t *testing.T) {
	inOwnProcess(t, func() {
		dubbo.Setup(closerFunc(func(context.Context) error { return nil }))
		address := testenv.FreeAddress(t)
		srv := transports()[1].newServer(t, address)
		teapot := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
		require.NoError(t, any(srv).(interface{ AttachHTTPHandler(http.Handler) error }).AttachHTTPHandler(teapot))
		start(t, srv, address)
		require.Eventually(t, func() bool {
			reply, err := http.Get("http://" + address)
			return err == nil && reply.Body.Close() == nil && reply.StatusCode == http.StatusTeapot
		}, callTimeout, 10*time.Millisecond)
	})
}

// Slow is a service whose handler outlasts dubbo-go's own wait for it at a shutdown.
type Slow struct {
	started  chan struct{}
	release  chan struct{}
	returned atomic.Bool
}

func (s *Slow) Where(_ context.Context, name string) (string, error) {
	if name == "slow" {
		close(s.started)
		<-s.release
		s.returned.Store(true)
	}
	return name, nil
}

func TestSetupClosesTheAppAfterTheHandlersAndBeforeTheClients(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		t.Parallel()
		output, isParent := inOwnProcess(t, func() {
			handler := &Slow{started: make(chan struct{}), release: make(chan struct{})}
			var self atomic.Pointer[remote]
			dubbo.Setup(closerFunc(func(ctx context.Context) error {
				// Only a client that still works can learn that the server rejects its call.
				fmt.Println("closing:", handler.returned.Load(), self.Load().calling("x")(ctx))
				return nil
			}))
			// Without its shutdown filter, the client keeps calling a provider that is closing.
			remote := p.dial(t, p.serve(t, handler, nil, noServerFilters), client.WithFilter("-"+constant.GracefulShutdownConsumerFilterKey))
			self.Store(&remote)
			go func() { _ = remote.calling("slow")(context.Background()) }()
			<-handler.started
			process, err := os.FindProcess(os.Getpid())
			require.NoError(t, err)
			require.NoError(t, process.Signal(syscall.SIGTERM))
			require.Eventually(t, func() bool { return remote.calling("x")(t.Context()) != nil }, callTimeout, 10*time.Millisecond)
			close(handler.release)
			select {} // dubbo-go ends the process.
		})
		if isParent {
			assert.Regexp(t, "closing: true .*"+rejected, output)
		}
	})
}
