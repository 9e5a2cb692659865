package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Config says how an Engine works.
type Config struct {
	// Store keeps the log. Required. The engine does not close it.
	Store sagalog.Store
	// Tenant separates machines and instances of one store. Default "000001", as
	// in Seata.
	Tenant string
	// Application is stored with the definitions. Default: that of the Coordinator.
	Application string
	// Coordinator makes each saga a global transaction. It is client.Client.Saga(). Its phase-two requests reach any
	// engine of the same application and group, so all of them need the same store.
	Coordinator Coordinator
	// Timeout bounds a saga from its start, or from where it was resumed. Default 30 min.
	Timeout time.Duration
	// InvokeTimeout bounds one call of a service. Default 5 min.
	InvokeTimeout time.Duration
	// RetryUpdate and CompensateUpdate: a retry, or a repeated compensation, uses
	// the row of the one before, in machines that do not say
	// (client.rm.sagaRetryPersistModeUpdate, …sagaCompensatePersistModeUpdate).
	RetryUpdate, CompensateUpdate bool
	// NoBranches: states are not registered as branches
	// (client.rm.sagaBranchRegisterEnable, whose default is false; here the
	// default is to register, so that the coordinator's console shows them).
	NoBranches bool
	// ReportSuccess: branches that succeeded are reported too
	// (client.rm.reportSuccessEnable).
	ReportSuccess bool
	// MaxResult bounds the result of a service, as JSON in bytes: a longer one is an
	// error of the class ResultTooLong. Default 65,535, what Seata's tables take on
	// MySQL.
	MaxResult int
	// Parallel is how many instances are recovered at once. Default 256.
	Parallel int
	// Invokers call services by the ServiceType of their states. The types "" and
	// "SpringBean" are functions of this process (Engine.Func, Engine.Service).
	Invokers map[string]Invoker
	// Scripts run a ScriptTask by its ScriptType. "groovy" is there already.
	Scripts map[string]ScriptRunner
	// ErrorNames give errors the names that Catch, Retry and $Exception{…} use: an
	// error that wraps the value goes by the key.
	ErrorNames map[string]error
	// Logger gets the errors and warnings that have no caller to return to. Default slog.Default().
	Logger *slog.Logger
	// FloatNumbers decodes each number in an any as a float64, as encoding/json does, which
	// loses digits beyond 2^53. By default an integer is an int64. The variables of state
	// machines keep their types.
	FloatNumbers bool
	// Preset selects a set of safe defaults. Use 2: the engine then undoes the steps in doubt when their saga succeeds,
	// retries failed undos without a coordinator too, and refuses a wait that is not shorter than its saga's time-out.
	// It also logs the result of a step together with the start of the next one, which saves round trips.
	// The retries need a Store that keeps notices, which sagalog.Memory does not. Preset 1 does none of these.
	// Default: the preset of the Coordinator's client, or none.
	Preset int
	// CompensateOnce limits Engine.Compensate to a single attempt within the call, as in release 0.4.0. It then returns
	// ErrRunning for a saga that another process runs, instead of storing a request to undo it, and the engine does not
	// retry a failed compensation of a saga that had succeeded.
	CompensateOnce bool
}

// settlesSagas reports whether the engine has the safeguard of preset 2.
func (c *Config) settlesSagas() (bool, error) {
	safeguards, err := preset.Numbered(c.Preset)
	if err != nil {
		return false, fmt.Errorf("saga: Config.Preset: %w", err)
	}
	if client, ok := c.Coordinator.(preset.Provider); ok && c.Preset == 0 {
		safeguards = client.Safeguards()
	}
	return safeguards.Has(preset.SettledSagas), nil
}

func (c *Config) applyDefaults() error {
	if c.Store == nil {
		return errors.New("saga: Config.Store is missing; sagalog.OpenSQL makes one")
	}
	if c.Coordinator != nil && c.Application == "" {
		c.Application, _ = c.Coordinator.Identity()
	}
	for name, d := range map[string]*time.Duration{"Timeout": &c.Timeout, "InvokeTimeout": &c.InvokeTimeout} {
		if *d < 0 {
			return fmt.Errorf("saga: Config.%s %v: want more than 0", name, *d)
		}
	}
	c.Timeout = cmp.Or(c.Timeout, 30*time.Minute)
	c.InvokeTimeout = cmp.Or(c.InvokeTimeout, 5*time.Minute)
	c.Tenant = cmp.Or(c.Tenant, "000001")
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.MaxResult <= 0 {
		c.MaxResult = 1<<16 - 1
	}
	if c.Parallel <= 0 {
		c.Parallel = 256
	}
	return nil
}

// Coordinator is what an engine asks of the transaction coordinator.
type Coordinator interface {
	rm.Coordinator
	// Identity returns the application and the group of the client.
	Identity() (application, group string)
	// Begin starts a global transaction and returns its XID.
	Begin(ctx context.Context, name string, timeout time.Duration) (string, error)
	// Report sends the saga's status and returns the transaction's.
	Report(ctx context.Context, xid string, status protocol.GlobalStatus) (protocol.GlobalStatus, error)
}

// Invoker calls services of one type. Its methods are called concurrently.
type Invoker interface {
	// Invoke calls the service and returns its result: a value that encoding/json
	// can write, or nil. An error that is an *Exception has the class and the rest
	// that it says; any other is classified by what it wraps.
	Invoke(ctx context.Context, r Request) (any, error)
}

// Request is a call of a service.
type Request struct {
	// Service, Method, Type and ParameterTypes are copied from the state.
	Service, Method, Type string
	ParameterTypes        []string
	// Input are the arguments, made of JSON's values.
	Input []any
	Call  Call
}

// Call identifies a call to its service.
type Call struct {
	// Instance is the saga's id, which is its XID under a coordinator; for a nested machine it is the inner instance's.
	Instance string
	// XID is the global transaction, or empty.
	XID string
	// State is the state's name.
	State string
	// Key is the idempotency key: the same for all retries of a call, also after a crash, and different for every other
	// call.
	Key string
	// Compensates is the Key of the run that this one undoes, or empty.
	Compensates string
	// Attempt counts from 1.
	Attempt int
}

// ScriptRunner runs a script with variables and returns its result.
type ScriptRunner func(ctx context.Context, source string, variables map[string]any) (any, error)

type callKey struct{}

// FromContext returns the Call that a service function serves.
func FromContext(ctx context.Context) (Call, bool) {
	c, ok := ctx.Value(callKey{}).(Call)
	return c, ok
}
