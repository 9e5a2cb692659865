package dubbo

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	hessian "github.com/apache/dubbo-go-hessian2"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// These are the Java class names of BusinessActionContext, from Seata 2.1 on and up to Seata 2.0.
const (
	classActionContext       = "org.apache.seata.rm.tcc.api.BusinessActionContext"
	classLegacyActionContext = "io.seata.rm.tcc.api.BusinessActionContext"
)

// BusinessActionContext corresponds to the Java class of that name in Seata 2.1 and later. The try method of a Java TCC
// interface has a parameter of that class. A nil field corresponds to Java's null. The Java class has further fields,
// which are ignored.
//
// A consumer passes an empty value, or the result of NewActionContext if it has registered the branch itself. A
// provider passes the value that it received to Try.
type BusinessActionContext struct {
	XID        *string `hessian:"xid"`
	BranchID   *string `hessian:"branchId"`
	ActionName *string `hessian:"actionName"`
	// ActionContext holds the action's parameters by name.
	ActionContext map[string]any `hessian:"actionContext"`
}

// JavaClassName implements hessian's POJO.
func (*BusinessActionContext) JavaClassName() string { return classActionContext }

// LegacyBusinessActionContext is BusinessActionContext for interfaces that were compiled with Seata 2.0 or earlier,
// whose packages are named io.seata.
type LegacyBusinessActionContext BusinessActionContext

// JavaClassName implements hessian's POJO.
func (*LegacyBusinessActionContext) JavaClassName() string { return classLegacyActionContext }

// ActionContext is the action context that a provider passes to Try: a *BusinessActionContext, a
// *LegacyBusinessActionContext, or nil.
type ActionContext interface {
	// branch returns the branch that the caller has registered. registered is false if the context names no branch.
	branch() (b rm.Branch, registered bool, err error)
}

func (c *BusinessActionContext) branch() (b rm.Branch, registered bool, err error) {
	if c == nil || stringOrEmpty(c.BranchID) == "" {
		return b, false, nil
	}
	b = rm.Branch{XID: stringOrEmpty(c.XID), ResourceID: stringOrEmpty(c.ActionName)}
	b.ID, err = strconv.ParseInt(*c.BranchID, 10, 64)
	if err != nil || b.ID <= 0 {
		return b, false, fmt.Errorf("%w: its branchId %.40q is no positive number", ErrActionContext, *c.BranchID)
	}
	return b, true, nil
}

func (c *LegacyBusinessActionContext) branch() (rm.Branch, bool, error) {
	return (*BusinessActionContext)(c).branch()
}

func stringOrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// ErrActionContext means that the action context of a try is invalid or does not match the call, for example because it
// belongs to another transaction. Retrying the call does not help.
var ErrActionContext = errors.New("the call's BusinessActionContext does not fit the call")

// NewActionContext returns the action context that a Java provider expects in its try, confirm and cancel methods. Call
// it in a function of a tcc.Action, with that function's context. The result then describes the action's branch. With
// any other context, the result is empty.
func NewActionContext(ctx context.Context) *BusinessActionContext {
	b, ok := tcc.BranchFrom(ctx)
	if !ok {
		return &BusinessActionContext{}
	}
	id := strconv.FormatInt(b.ID, 10)
	return &BusinessActionContext{XID: &b.XID, BranchID: &id, ActionName: &b.ResourceID, ActionContext: map[string]any{}}
}

// Try runs the try phase of a TCC action that consumers call over Dubbo. Call it in the provider's method. Pass the
// method's context, and its BusinessActionContext, or nil if the method has none.
//
// If the consumer has already registered the branch, as Java Seata's consumers do up to version 2.0, the try runs in
// that branch. Otherwise Try registers a branch, as Java's providers do from version 2.1 on, so the consumer needs only
// the filter.
//
// Try refuses a call that is made inside another action's try and names no branch. The caller could be an old Java
// consumer that has registered a branch, but whose interface has no BusinessActionContext. Registering a second branch
// would then confirm the action twice. If all consumers use Go, or Java Seata 2.1 or later, call h.Try instead.
//
// Try returns ErrActionContext, or an error of tcc.Handle.Try.
func Try[T any](ctx context.Context, h *tcc.Handle[T], c ActionContext, arg T) error {
	id, err := branchOf(ctx, h.Name(), c)
	switch {
	case err != nil:
		return fmt.Errorf("try of TCC action %q: %w", h.Name(), err)
	case id == 0:
		return h.Try(ctx, arg)
	}
	return h.TryIn(ctx, id, arg)
}

// branchOf returns the id of the branch that the caller has registered for the action, or 0 if there is none. It fails
// if c does not match the call.
func branchOf(ctx context.Context, action string, c ActionContext) (int64, error) {
	var b rm.Branch
	registered := false
	if c != nil {
		var err error
		b, registered, err = c.branch()
		if err != nil {
			return 0, err
		}
	}
	x := xid.Active(ctx)
	switch {
	case !registered && xid.ActiveType(ctx) == xid.TypeTCC:
		return 0, fmt.Errorf("%w: it was made inside a try but brings no branch; give the method a BusinessActionContext if its consumers are Java Seata's up to 2.0, else call the action's own Try", ErrActionContext)
	case !registered:
		return 0, nil
	case b.XID != x:
		return 0, fmt.Errorf("%w: it is of transaction %.64q, the call of %q; send the context of the call's own transaction", ErrActionContext, b.XID, x)
	case b.ResourceID != "" && b.ResourceID != action:
		return 0, fmt.Errorf("%w: it is of action %.64q; the consumer's action must have the provider's name", ErrActionContext, b.ResourceID)
	}
	return b.ID, nil
}

// registerActionContexts registers both action context classes with dubbo-go's Hessian codec, whose registry is global
// to the process.
func registerActionContexts() {
	hessian.RegisterPOJO(&BusinessActionContext{})
	hessian.RegisterPOJO(&LegacyBusinessActionContext{})
}
