package dubbo_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"github.com/stretchr/testify/assert"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client/dubbo"
)

// The server replies as Dubbo Java 3.3 does when a method with Protobuf messages throws. Package dubbojava tests Java itself.
func TestAnErrorWithTheHTTPStatus500KeepsItsMessage(t *testing.T) {
	java := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc+proto")
		w.Header().Set("Grpc-Status", "2")
		w.Header().Set("Grpc-Message", "sold out")
		w.WriteHeader(http.StatusInternalServerError)
	}))
	java.Config.Protocols = new(http.Protocols)
	java.Config.Protocols.SetUnencryptedHTTP2(true)
	java.Start()
	defer java.Close()
	for _, filters := range []string{dubbo.ConsumerFilter, dubbo.ConsumerFilter + "," + constant.GracefulShutdownConsumerFilterKey} {
		conn := dialTalker(t, java.Listener.Addr().String(), client.WithFilter(filters))
		assert.ErrorContains(t, conn.CallUnary(t.Context(), []any{wrapperspb.String("a")}, new(word), "Gather"), "sold out", filters)
	}
}
