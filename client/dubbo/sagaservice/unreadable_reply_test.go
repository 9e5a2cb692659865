package sagaservice_test

import (
	"encoding/binary"
	"net"
	"net/http"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbo/sagaservice"
	"github.com/qiao-tx/qiao/saga"
)

// An unreadable reply must not count as a refusal by the provider. Otherwise, the saga would not compensate work that
// the provider may have done.
func TestAnswersThatCannotBeRead(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	message := func(size uint32) []byte { return binary.BigEndian.AppendUint32([]byte{0}, size) }
	answers := map[string]func(http.ResponseWriter){
		"nothing":      func(http.ResponseWriter) {},
		"half":         func(w http.ResponseWriter) { _, _ = w.Write(message(100)[:3]) },
		"without body": func(w http.ResponseWriter) { _, _ = w.Write(message(100)) },
		"broken": func(w http.ResponseWriter) {
			_, _ = w.Write(append(message(100), 1))
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		},
		"nonsense": func(w http.ResponseWriter) { _, _ = w.Write(append(message(1), 1)) },
		"too long": func(w http.ResponseWriter) { _, _ = w.Write(append(message(5<<20), make([]byte, 5<<20)...)) },
		"gateway":  func(w http.ResponseWriter) { w.WriteHeader(http.StatusInternalServerError) },
	}
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		answers[r.Header.Get(sagaservice.AttachmentKey)](w)
	})}
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	i := invoker(constant.TriProtocol, "test.cut", l.Addr().String())
	for name := range answers {
		_, err := i.Invoke(t.Context(), saga.Request{Service: "shop", Method: "pay", Call: saga.Call{Key: name}})
		var e *saga.Exception
		require.ErrorAs(t, err, &e, name)
		assert.True(t, e.NoAnswer, "%s: %v", name, e)
		assert.Equal(t, "org.apache.dubbo.rpc.RpcException", e.Class, "%s: %v", name, e)
	}
}
