package compress

import (
	"bytes"
	"io"
	"sync"
)

// resettableWriter is a streaming compressor that can be reset and reused for the next body.
type resettableWriter interface {
	io.WriteCloser
	Reset(io.Writer)
}

// appendWithPooledWriter compresses body and appends the result to dst. It takes a writer from the pool, or calls open to create one.
// All callers choose the fastest compression level, because bodies are short and consist mostly of strings that occur
// only once.
func appendWithPooledWriter(writers *sync.Pool, open func(io.Writer) (resettableWriter, error), dst, body []byte) ([]byte, error) {
	out := bytes.NewBuffer(dst)
	w, ok := writers.Get().(resettableWriter)
	if ok {
		w.Reset(out)
	} else {
		var err error
		w, err = open(out)
		if err != nil {
			return dst, err
		}
	}
	if _, err := w.Write(body); err != nil {
		return dst, err
	}
	if err := w.Close(); err != nil {
		return dst, err
	}
	w.Reset(nil) // so that the pooled writer does not keep the output in memory
	writers.Put(w)
	return out.Bytes(), nil
}
