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

// maxLine is the maximum length of an input line, in bytes. It fits the largest frame in hex, with room to spare.
const maxLine = 64 << 20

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
			d := frameDecoder{out: newObjectWriter(cmd.OutOrStdout())}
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

// origin records where and when a frame was seen. Each command sets only the fields that apply to its input.
type origin struct {
	Time       string `json:"time,omitempty"`
	Connection int    `json:"connection,omitempty"`
	Direction  string `json:"direction,omitempty"`
	From       string `json:"from,omitempty"`
	To         string `json:"to,omitempty"`
	Line       int    `json:"line,omitempty"`
}

// frameObject is the JSON object printed for a decoded frame.
type frameObject struct {
	origin
	*wiretext.Frame
}

// failureObject is the JSON object printed for a frame that cannot be decoded.
type failureObject struct {
	origin
	Error  string `json:"error"`
	Offset int64  `json:"offset"`
}

// failureOf builds the failureObject for p. The offset points to the invalid byte if err identifies it, and otherwise
// to the start of p.
func failureOf(o origin, p wiretap.Piece, err error) failureObject {
	offset := p.Offset
	var where *rpc.FrameError
	if errors.As(err, &where) {
		offset += int64(where.Offset)
	}
	return failureObject{o, err.Error(), offset}
}

// timeText formats a time for JSON output, with microsecond precision.
func timeText(t time.Time) string { return t.Format("2006-01-02T15:04:05.000000Z07:00") }

// newObjectWriter returns an encoder that writes one JSON object per line, without HTML escaping.
func newObjectWriter(w io.Writer) *json.Encoder {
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
	err             error // errors from writing the output
}

// run detects whether the input is a packet capture or hex text, and decodes it. The summary of a capture is written to
// stderr.
func (d *frameDecoder) run(in *bufio.Reader, notes io.Writer) error {
	start, err := in.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("standard input: %w", err)
	}
	if pcap.IsFile(start) {
		return d.capture(in, notes)
	}
	return d.lines(in)
}

// piece decodes and prints one piece of a byte stream. A piece is either a complete frame or an error found while
// splitting the stream into frames.
func (d *frameDecoder) piece(o origin, p wiretap.Piece) {
	if p.Err != nil {
		d.fail(failureOf(o, p, p.Err))
		return
	}
	f, err := d.translator.Decode(p.Frame)
	if err != nil {
		d.fail(failureOf(o, p, err))
		return
	}
	d.decoded++
	d.err = errors.Join(d.err, d.out.Encode(frameObject{o, f}))
}

func (d *frameDecoder) fail(o failureObject) {
	d.failed++
	d.err = errors.Join(d.err, d.out.Encode(o))
}

// lines decodes hex input, one line at a time.
func (d *frameDecoder) lines(in io.Reader) error {
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxLine)
	number := 0
	for lines.Scan() {
		if d.err != nil {
			break // the output cannot be written
		}
		number++
		d.line(number, lines.Text())
	}
	if err := lines.Err(); err != nil {
		return lineError(number+1, err)
	}
	return d.err
}

// lineError adds the line number to an error from reading standard input, and a hint if the line was too long.
func lineError(number int, err error) error {
	if errors.Is(err, bufio.ErrTooLong) {
		err = fmt.Errorf("%w: the line is too large (over %d MiB); give one frame on each line", err, maxLine>>20)
	}
	return fmt.Errorf("standard input, line %d: %w", number, err)
}

// line decodes the frames in one line of hex. If the hex is invalid, it still prints the complete frames that precede
// the error.
func (d *frameDecoder) line(number int, text string) {
	o := origin{Line: number}
	digits := strings.Join(strings.Fields(text), "")
	b := make([]byte, hex.DecodedLen(len(digits)))
	n, err := hex.Decode(b, []byte(digits))
	switch {
	case errors.Is(err, hex.ErrLength):
		err = fmt.Errorf("an odd number of hex digits, %d: two make a byte", len(digits))
	case err != nil:
		const hexOrBlank = "0123456789abcdefABCDEF \t\r\n\v\f"
		column := strings.IndexFunc(text, func(r rune) bool { return !strings.ContainsRune(hexOrBlank, r) })
		err = fmt.Errorf("column %d is no hex digit: %w", column+1, err)
	}

	var stream wiretap.Stream
	show := func(p wiretap.Piece) { d.piece(o, p) }
	stream.Feed(b[:n], show)
	if err != nil {
		d.fail(failureObject{o, err.Error(), int64(n)})
		return
	}
	stream.Close(show)
}

// capture decodes the frames in a pcap or pcapng file. Each direction of a TCP connection is treated as a separate
// stream.
func (d *frameDecoder) capture(in io.Reader, notes io.Writer) error {
	type direction struct{ from, to netip.AddrPort }
	streams := make(map[direction]*wiretap.Stream)
	foreign := 0
	counts, err := pcap.Read(in, func(data pcap.Data) {
		key := direction{data.From, data.To}
		stream := streams[key]
		if stream == nil {
			stream = new(wiretap.Stream)
			streams[key] = stream
		}
		o := origin{Time: timeText(data.At.UTC()), From: data.From.String(), To: data.To.String()}
		show := func(p wiretap.Piece) {
			if errors.Is(p.Err, wiretap.ErrForeign) {
				foreign++ // other programs' connections may be captured too
				return
			}
			d.piece(o, p)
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

	fmt.Fprintf(notes, "%d packets; %d of them are not TCP over IP, or fragments; %d directions of connections speak another protocol\n",
		counts.Packets, counts.Other, foreign)
	return errors.Join(err, d.err)
}
