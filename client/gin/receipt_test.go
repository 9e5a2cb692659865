package gin_test

import (
	"context"
	"fmt"
	nethttp "net/http"
	"net/http/httptest"
	"testing"

	gogin "github.com/gin-gonic/gin"
	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogin "github.com/qiao-tx/qiao/client/gin"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/internal/inflight"
)

func route(t *testing.T, stacked bool, handler gogin.HandlerFunc) carrytest.Func {
	gogin.SetMode(gogin.TestMode)
	router := gogin.New()
	router.POST("/", gogin.RecoveryWithWriter(nil), qiaogin.Middleware(carry.Policy{}), handler)
	var h nethttp.Handler = router
	if stacked {
		h = qiaohttp.Middleware(h, carry.Policy{})
	}
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return func(ctx context.Context) error {
		status, body, err := send(ctx, "POST", server.URL, nil)
		if err == nil && status != nethttp.StatusCreated {
			return fmt.Errorf("status %d: %s", status, body)
		}
		return err
	}
}

func TestReceipts(t *testing.T) {
	for name, reply := range map[string]gogin.HandlerFunc{
		"status":  func(c *gogin.Context) { c.Status(200); c.Status(201) },
		"JSON":    func(c *gogin.Context) { c.JSON(201, 7); assert.Equal(t, 1, c.Writer.Size()) },
		"flushed": func(c *gogin.Context) { c.Status(201); c.Writer.Flush() },
	} {
		for _, stacked := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", stacked), func(t *testing.T) {
				carrytest.Run(t, func(fn carrytest.Func) carrytest.Func {
					return route(t, stacked, func(c *gogin.Context) {
						assert.Same(t, inflight.ScopeOf(c.Request.Context()), inflight.ScopeOf(c))
						if fn(c.Request.Context()) != nil {
							c.AbortWithStatus(409)
							return
						}
						reply(c)
					})
				})
			})
		}
	}
}

func TestAcceptedWithoutWork(t *testing.T) {
	call := route(t, false, func(c *gogin.Context) { c.Status(202) })
	for _, checked := range []bool{false, true} {
		ctx, _ := carrytest.Begin(t, checked)
		assert.Regexp(t, "status 500: .* 202 Accepted before it had done any work", call(ctx))
	}
}

func TestARouteAddedBeforeTheMiddlewareIsNoticed(t *testing.T) {
	gogin.SetMode(gogin.TestMode)
	router := gogin.New()
	router.POST("/before", func(*gogin.Context) {})
	router.Use(qiaogin.Middleware(carry.Policy{}))
	router.POST("/after", func(*gogin.Context) {})
	server := httptest.NewServer(router)
	defer server.Close()
	// gin redirects "/after/" before any middleware runs.
	for path, want := range map[string]int{"/before": 1, "/after": 0, "/after/": 0} {
		assert.Len(t, carrytest.UnverifiedCalls(t, func(ctx context.Context) error {
			_, _, err := send(ctx, "POST", server.URL+path, nil)
			return err
		}), want, path)
	}
}
