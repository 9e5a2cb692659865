package main

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/pcap"
	"github.com/qiao-tx/qiao/internal/wiretap"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/wiretext"
)

// maxLineBytes is the maximum length of an input line, in bytes. It fits the largest frame in hex, with room to spare.
const maxLineBytes = 64 << 20

func newFrameDecodeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "decode",
		Short: "Print frames as JSON, one object on each line",
		Long: `decode reads frames of Seata's protocol from standard input, and prints one JSON object
for each frame. The input is one of:

  - hex, with one or more frames on each line; spaces are allowed
  - a packet capture (pcap or pcapng, of Ethernet, loopback or "any"), in which decode
    finds the connections that use Seata's protocol

If a frame cannot be decoded, its object has the error and the offset of the invalid
byte, and the exit code is 1. The offset counts from the start of the line or, in a
capture, from the start of that direction of the connection.`,
		Example: `  echo 'dada0100000010001003010000000001' | qiao frame decode
  qiao frame decode < capture.pcap | jq 'select(.type == "GlobalCommit")'
  tcpdump -i any -U -w - tcp port 8091 | qiao frame decode`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			d := frameDecoder{out: newJSONLineEncoder(cmd.OutOrStdout())}
			if err := d.run(bufio.NewReaderSize(cmd.InOrStdin(), 64<<10), cmd.ErrOrStderr()); err != nil {
				return err
			}
			if d.failed > 0 {
				return fmt.Errorf("%d of %d frames could not be read; their objects give the reasons", d.failed, d.failed+d.decoded)
			}
			return nil
		},
	}
}

// frameOrigin records where and when a frame was seen. Each command sets only the fields that apply to its input.
type frameOrigin struct {
	Time       string `json:"time,omitempty"`
	Connection int    `json:"connection,omitempty"`
	Direction  string `json:"direction,omitempty"`
	From       string `json:"from,omitempty"`
	To         string `json:"to,omitempty"`
	Line       int    `json:"line,omitempty"`
}

// frameObject is the JSON object printed for a decoded frame.
type frameObject struct {
	frameOrigin
	*wiretext.Frame
}

// failureObject is the JSON object printed for a frame that cannot be decoded.
type failureObject struct {
	frameOrigin
	Error  string `json:"error"`
	Offset int64  `json:"offset"`
}

// newFailureObject builds the failureObject for p. The offset points to the invalid byte if err identifies it, and otherwise
// to the start of p.
func newFailureObject(o frameOrigin, p wiretap.Piece, err error) failureObject {
	offset := p.Offset
	var frameErr *rpc.FrameError
	if errors.As(err, &frameErr) {
		offset += int64(frameErr.Offset)
	}
	return failureObject{o, err.Error(), offset}
}

// timeText formats a time for JSON output, with microsecond precision.
func timeText(t time.Time) string { return t.Format("2006-01-02T15:04:05.000000Z07:00") }

// newJSONLineEncoder returns an encoder that writes one JSON object per line, without HTML escaping.
func newJSONLineEncoder(w io.Writer) *json.Encoder {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e
}

// frameDecoder implements "qiao frame decode". It prints each frame of its input as JSON, and counts successes and
// failures.
type frameDecoder struct {
	out             *json.Encoder
	translator      wiretext.Translator
	decoded, failed int
	writeErr        error // errors from writing the output
}

// run detects whether the input is a packet capture or hex text, and decodes it. The summary of a capture is written to
// stderr.
func (d *frameDecoder) run(in *bufio.Reader, stderr io.Writer) error {
	magic, err := in.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("standard input: %w", err)
	}
	if pcap.IsFile(magic) {
		return d.decodeCapture(in, stderr)
	}
	return d.decodeHexLines(in)
}

// decodePiece decodes and prints one piece of a byte stream. A piece is either a complete frame or an error found while
// splitting the stream into frames.
func (d *frameDecoder) decodePiece(o frameOrigin, p wiretap.Piece) {
	if p.Err != nil {
		d.printFailure(newFailureObject(o, p, p.Err))
		return
	}
	f, err := d.translator.Decode(p.Frame)
	if err != nil {
		d.printFailure(newFailureObject(o, p, err))
		return
	}
	d.decoded++
	d.writeErr = errors.Join(d.writeErr, d.out.Encode(frameObject{o, f}))
}

func (d *frameDecoder) printFailure(o failureObject) {
	d.failed++
	d.writeErr = errors.Join(d.writeErr, d.out.Encode(o))
}

// decodeHexLines decodes hex input, one line at a time.
func (d *frameDecoder) decodeHexLines(in io.Reader) error {
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxLineBytes)
	number := 0
	for lines.Scan() {
		if d.writeErr != nil {
			break // the output cannot be written
		}
		number++
		d.decodeHexLine(number, lines.Text())
	}
	if err := lines.Err(); err != nil {
		return lineError(number+1, err)
	}
	return d.writeErr
}

// lineError adds the line number to an error from reading standard input, and a hint if the line was too long.
func lineError(number int, err error) error {
	if errors.Is(err, bufio.ErrTooLong) {
		err = fmt.Errorf("%w: the line is too large (over %d MiB); give one frame on each line", err, maxLineBytes>>20)
	}
	return fmt.Errorf("standard input, line %d: %w", number, err)
}

// decodeHexLine decodes the frames in one line of hex. If the hex is invalid, it still prints the complete frames that precede
// the error.
func (d *frameDecoder) decodeHexLine(number int, text string) {
	o := frameOrigin{Line: number}
	digits := strings.Join(strings.Fields(text), "")
	data := make([]byte, hex.DecodedLen(len(digits)))
	n, err := hex.Decode(data, []byte(digits))
	switch {
	case errors.Is(err, hex.ErrLength):
		err = fmt.Errorf("an odd number of hex digits, %d: two make a byte", len(digits))
	case err != nil:
		const hexOrBlank = "0123456789abcdefABCDEF \t\r\n\v\f"
		column := strings.IndexFunc(text, func(r rune) bool { return !strings.ContainsRune(hexOrBlank, r) })
		err = fmt.Errorf("column %d is no hex digit: %w", column+1, err)
	}

	var stream wiretap.Stream
	show := func(p wiretap.Piece) { d.decodePiece(o, p) }
	stream.Feed(data[:n], show)
	if err != nil {
		d.printFailure(failureObject{o, err.Error(), int64(n)})
		return
	}
	stream.Close(show)
}

// decodeCapture decodes the frames in a pcap or pcapng file. Each direction of a TCP connection is treated as a separate
// stream.
func (d *frameDecoder) decodeCapture(in io.Reader, stderr io.Writer) error {
	type direction struct{ from, to netip.AddrPort }
	streams := make(map[direction]*wiretap.Stream)
	foreignStreams := 0
	counts, err := pcap.Read(in, func(data pcap.Data) {
		key := direction{data.From, data.To}
		stream := streams[key]
		if stream == nil {
			stream = new(wiretap.Stream)
			streams[key] = stream
		}
		o := frameOrigin{Time: timeText(data.At.UTC()), From: data.From.String(), To: data.To.String()}
		show := func(p wiretap.Piece) {
			if errors.Is(p.Err, wiretap.ErrForeign) {
				foreignStreams++ // other programs' connections may be captured too
				return
			}
			d.decodePiece(o, p)
		}
		if data.Gap {
			stream.Skip(data.Missing, show)
		}
		stream.Feed(data.Bytes, show)
		if data.End {
			stream.Close(show)
			delete(streams, key)
		}
	})

	fmt.Fprintf(stderr, "%d packets; %d of them are not TCP over IP, or fragments; %d directions of connections speak another protocol\n",
		counts.Packets, counts.Other, foreignStreams)
	return errors.Join(err, d.writeErr)
}
