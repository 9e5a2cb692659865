package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Config configures a saga engine. Applications know it as saga.Config.
type Config struct {
	// Store holds the saga log. It is required. The engine does not close it.
	Store sagalog.Store
	// Tenant separates the definitions and sagas of several users of one store. The default is "000001", as in Seata.
	Tenant string
	// Application is the application name that is stored with each definition. The default is the Coordinator's
	// application.
	Application string
	// Coordinator, if set, makes each saga a global transaction. Use the result of client.Client.Saga(). A phase-two
	// request may reach any engine of the same application and group, so all these engines must use the same store.
	Coordinator Coordinator
	// Timeout limits the duration of a saga, measured from its start or from the last time it was resumed. The default
	// is 30 minutes.
	Timeout time.Duration
	// InvokeTimeout limits the duration of one call of a service. The default is 5 minutes.
	InvokeTimeout time.Duration
	// RetryUpdate makes the retry of a state update the log row of the previous attempt instead of adding a row.
	// CompensateUpdate does the same for a repeated compensation. A state machine's definition can override both.
	// Seata's settings are client.rm.sagaRetryPersistModeUpdate and client.rm.sagaCompensatePersistModeUpdate.
	RetryUpdate, CompensateUpdate bool
	// NoBranches stops the engine from registering states as branches. By default they are registered, so that the
	// coordinator's console shows them. Seata's setting, client.rm.sagaBranchRegisterEnable, has the opposite default.
	NoBranches bool
	// ReportSuccess makes the engine report successful branches to the coordinator, in addition to failed branches.
	// Seata's setting is client.rm.reportSuccessEnable.
	ReportSuccess bool
	// MaxResult is the maximum size of a service's result, in bytes of JSON. A longer result becomes an error of the
	// class ResultTooLong. The default is 65,535, which is the capacity of Seata's tables on MySQL.
	MaxResult int
	// Parallel is the maximum number of sagas that are recovered concurrently. The default is 256.
	Parallel int
	// Invokers maps the ServiceType of a state to the Invoker that calls its service. The types "" and "SpringBean"
	// refer to functions of this process, which are registered with Engine.Func and Engine.Service.
	Invokers map[string]Invoker
	// Scripts maps the ScriptType of a ScriptTask to the function that runs its script. The type "groovy" is built in.
	Scripts map[string]ScriptRunner
	// ErrorNames gives Go errors the names that Catch, Retry and $Exception{…} use. For example, with {"OutOfStock":
	// ErrOutOfStock}, every error that wraps ErrOutOfStock matches the name "OutOfStock".
	ErrorNames map[string]error
	// Logger receives the errors and warnings that cannot be returned to a caller. The default is slog.Default().
	Logger *slog.Logger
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

// Coordinator is the engine's interface to the transaction coordinator.
type Coordinator interface {
	rm.Coordinator
	// Identity returns the application and the group of the client.
	Identity() (application, group string)
	// Begin starts a global transaction and returns its XID.
	Begin(ctx context.Context, name string, timeout time.Duration) (string, error)
	// Report sends the saga's final status, and returns the status of the global transaction.
	Report(ctx context.Context, xid string, status protocol.GlobalStatus) (protocol.GlobalStatus, error)
}

// Invoker calls services of one type. Its methods are called concurrently.
type Invoker interface {
	// Invoke calls the service and returns its result, which must be nil or a value that encoding/json can encode. If
	// the error is an *Exception, its fields determine how the state machine sees it. Any other error is classified by
	// the errors that it wraps.
	Invoke(ctx context.Context, r Request) (any, error)
}

// Request describes one call of a service to an Invoker.
type Request struct {
	// Service, Method, Type and ParameterTypes are copied from the definition of the state.
	Service, Method, Type string
	ParameterTypes        []string
	// Input holds the arguments, as decoded JSON values: nil, booleans, numbers, strings, lists and maps.
	Input []any
	Call  Call
}

// Call tells a service which saga and step are calling it, so that the service can recognize a repeated call.
type Call struct {
	// Instance is the id of the saga, which is also its XID if there is a coordinator. Within a nested state machine,
	// it is the id of the nested instance.
	Instance string
	// XID is the id of the global transaction, or empty if there is none.
	XID string
	// State is the name of the state or step.
	State string
	// Key is the idempotency key: the same for all retries of a call, also after a crash, and different for every other
	// call.
	Key string
	// Compensates is the Key of the call that this call undoes. It is empty unless this call is a compensation.
	Compensates string
	// Attempt is the number of this attempt, starting at 1.
	Attempt int
}

// ScriptRunner runs a script with variables and returns its result.
type ScriptRunner func(ctx context.Context, source string, variables map[string]any) (any, error)

type callKey struct{}

// FromContext returns the Call that the engine has put into the context of a service function.
func FromContext(ctx context.Context) (Call, bool) {
	c, ok := ctx.Value(callKey{}).(Call)
	return c, ok
}
