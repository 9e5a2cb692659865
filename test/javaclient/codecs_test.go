//go:build linux

package javaclient

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"flag"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
	"github.com/qiao-tx/qiao/protocol/codectest"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/hessian"
	"github.com/qiao-tx/qiao/protocol/native"
	"github.com/qiao-tx/qiao/protocol/pb"
)

var (
	codecSeed = flag.Uint64("codec-seed", 0, "the seed of the random messages; 0 picks one")
	codecRuns = flag.Int("codec-messages", 400, "how many random messages are compared with Java's codecs")
	rewrite   = flag.Bool("rewrite-bodies", false, "write the bodies of Java's codecs that other packages test with")
)

const (
	idNative  byte = 1
	idPB      byte = 2
	idHessian byte = 22
)

// implementation is one of our codecs.
type implementation struct {
	name   string
	id     byte
	append func([]byte, protocol.Message, codec.Names) ([]byte, error)
	decode func([]byte) (protocol.Message, codec.Names, error)
	random codectest.Random
	// inexact means that our bytes may differ from Java's. Java writes an empty string as null in some fields and as
	// empty in others, while we always write null. Both sides read either form.
	inexact bool
}

func implementations(r *rand.Rand) []implementation {
	return []implementation{
		{"seata", idNative,
			func(dst []byte, m protocol.Message, _ codec.Names) ([]byte, error) { return native.Append(dst, m) },
			func(b []byte) (protocol.Message, codec.Names, error) {
				m, err := native.Decode(b)
				return m, codec.Apache, err
			},
			codectest.Random{Rand: r, Wide: true, Empty: true}, false},
		// This case has no empty strings. The seata codec reads them as null, and Java's protobuf codec fails on null.
		{"protobuf", idPB, pb.Append, pb.Decode, codectest.Random{Rand: r}, false},
		{"hessian", idHessian, hessian.Append, hessian.Decode, codectest.Random{Rand: r, Wide: true}, false},
		{"hessian", idHessian, hessian.Append, hessian.Decode, codectest.Random{Rand: r, Wide: true, Empty: true}, true},
	}
}

// A JVM takes seconds to start, so all subtests share one.
func TestCodecsOfJava(t *testing.T) {
	t.Parallel()
	java := StartCodecs(t)
	t.Run("random messages", func(t *testing.T) { testRandomMessages(t, java) })
	t.Run("answers to registrations", func(t *testing.T) { testRegistrationAnswers(t, java) })
	t.Run("compressors", func(t *testing.T) { testCompressors(t, java) })
	t.Run("bodies in hessian", func(t *testing.T) { testHessianBodies(t, java) })
}

// testRandomMessages is a differential fuzzer. For any message, our codecs must write the same bytes as Java's, and
// must read Java's bytes. The seata codec, which is tested against captured frames, carries each message to Java and
// back. To reproduce a failure, pass the logged seed: make codecs CODECS='-codec-seed 42'.
func testRandomMessages(t *testing.T, java *Codecs) {
	seed := *codecSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d", seed)
	all := implementations(rand.New(rand.NewPCG(seed, 0)))
	for i := range *codecRuns {
		impl := all[i%len(all)]
		compareWithJava(t, java, impl, impl.random.Message())
	}
}

func compareWithJava(t *testing.T, java *Codecs, impl implementation, m protocol.Message) {
	t.Helper()
	carrier, err := native.Append(nil, m)
	require.NoError(t, err)
	ours, err := impl.append(nil, m, codec.Apache)
	require.NoError(t, err, "%s: %+v", impl.name, m)
	theirs, err := java.Translate(idNative, impl.id, carrier)
	require.NoError(t, err, "Java writes %s: %T %+v", impl.name, m, m)
	if !impl.inexact && !bytes.Equal(theirs, ours) {
		t.Fatalf("%s: %T %+v\nJava: %x\nours: %x", impl.name, m, m, theirs, ours)
	}
	read, names, err := impl.decode(theirs)
	require.NoError(t, err, "%s: %T %x", impl.name, m, theirs)
	require.Equal(t, codec.Apache, names)
	require.Equal(t, m, read, impl.name)
	back, err := java.Translate(impl.id, idNative, ours)
	require.NoError(t, err, "Java reads %s: %T %x", impl.name, m, ours)
	if !bytes.Equal(back, carrier) {
		t.Fatalf("%s: Java reads %x\nas %x\nnot as %x", impl.name, ours, back, carrier)
	}
}

// The seata codec omits some fields of the reply to a client's registration. So this test compares them by making Java
// decode and encode the reply in the same codec.
func testRegistrationAnswers(t *testing.T, java *Codecs) {
	success := protocol.Result{Code: protocol.ResultSuccess}
	failure := protocol.Result{Message: "no"}
	for _, impl := range implementations(nil) {
		for _, m := range []protocol.Message{
			&protocol.RegisterTMResult{Result: success, Identified: true, Version: "2.5.0"},
			&protocol.RegisterRMResult{Result: success, Identified: true, Version: "2.5.0"},
			&protocol.RegisterRMResult{Result: failure, Version: "2.5.0"},
		} {
			ours, err := impl.append(nil, m, codec.Apache)
			require.NoError(t, err)
			theirs, err := java.Translate(impl.id, impl.id, ours)
			require.NoError(t, err, "%s %T", impl.name, m)
			require.Equal(t, hex.EncodeToString(theirs), hex.EncodeToString(ours), "%s %T", impl.name, m)
		}
	}
}

// Java's compressors must read the output of ours, and the other way round. Java's zstd reads at most 4 MiB.
func testCompressors(t *testing.T, java *Codecs) {
	r := rand.New(rand.NewPCG(7, 0))
	noise := make([]byte, 100_000)
	for i := range noise {
		noise[i] = byte(r.Uint32())
	}
	var pool compress.Pool
	for _, name := range compress.Names() {
		id, err := compress.ByName(name)
		require.NoError(t, err)
		for _, body := range [][]byte{{0}, []byte("body"), make([]byte, 1023), make([]byte, 1024), make([]byte, 1025),
			bytes.Repeat([]byte("lock key;"), 15_000), noise, noise[:3000], make([]byte, 300_000)} {
			theirs, err := java.Compress(id, body)
			require.NoError(t, err, name)
			got, err := pool.Expand(nil, id, theirs, 8<<20)
			require.NoError(t, err, "%s of %d bytes", name, len(body))
			require.True(t, bytes.Equal(body, got), "%s of %d bytes", name, len(body))
			ours, err := pool.Append(nil, id, body)
			require.NoError(t, err, name)
			got, err = java.Decompress(id, ours)
			require.NoError(t, err, "Java reads %s of %d bytes", name, len(body))
			require.True(t, bytes.Equal(body, got), "Java reads %s of %d bytes", name, len(body))
		}
	}
	_, err := java.Compress(3, []byte("body"))
	require.Error(t, err, "Seata 2.5.0 has no sevenz: if it has now, speak it")
}

// bodyPair is one message in two codecs.
type bodyPair struct {
	Class   string `json:"class"`
	Seata   string `json:"seata"`
	Hessian string `json:"hessian"`
}

const bodiesFile = "../../protocol/hessian/testdata/java.jsonl"

// testHessianBodies checks that the message bodies used by the tests of protocol/hessian are the bodies that Java
// writes.
func testHessianBodies(t *testing.T, java *Codecs) {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	random := codectest.Random{Rand: rand.New(rand.NewPCG(3, 0)), Wide: true, Empty: true}
	messages := []protocol.Message{}
	for _, m := range codectest.EveryMessage() {
		if m.TypeCode() != protocol.TypeUnregisterRM { // newer than 2.5.0
			codectest.Fill(m)
			messages = append(messages, m)
		}
	}
	for len(messages) < 100 {
		m := random.Message()
		if body, err := native.Append(nil, m); err == nil && len(body) < 700 {
			messages = append(messages, m)
		}
	}
	for _, m := range messages {
		seata, err := native.Append(nil, m)
		require.NoError(t, err)
		body, err := java.Translate(idNative, idHessian, seata)
		require.NoError(t, err)
		require.NoError(t, encoder.Encode(bodyPair{m.TypeCode().String(), hex.EncodeToString(seata), hex.EncodeToString(body)}))
	}
	if *rewrite {
		require.NoError(t, os.WriteFile(bodiesFile, out.Bytes(), 0o644))
	}
	have, err := os.ReadFile(bodiesFile)
	require.NoError(t, err)
	require.Equal(t, out.String(), string(have), "run: go test ./test/javaclient -run CodecsOfJava -rewrite-bodies")
}
