package cli

import (
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/ioc"
)

// commitArguments are the unparsed arguments of `lockfs commit`: values, --file flags and --if
// flags.
type commitArguments struct {
	dir        string
	values     []string // NAME=VALUE
	sources    []string // NAME=FILE
	conditions []string // NAME=GENERATION
}

// A commitRequest is the parsed form of commitArguments.
type commitRequest struct {
	files   []ioc.FileUpdate
	sources map[string]fs.FileInfo // where the --file values came from, by file name
}

// parse returns the update for each named file. It reads the files that --file refers to.
func (a commitArguments) parse(stdin *os.File) (*commitRequest, error) {
	if len(a.values)+len(a.sources) == 0 {
		return nil, exit.Usagef("commit", "NAME=VALUE is missing")
	}

	p := commitParser{dir: a.dir, fileNames: map[string]string{}, positions: map[string]int{}, stdin: stdin, bytesLeft: ioc.MaxUpdateSize}
	p.sources = map[string]fs.FileInfo{}
	for _, kind := range []struct {
		form  string
		words []string
		apply func(*ioc.FileUpdate, string) error
	}{{"NAME=VALUE", a.values, p.addValue}, {"NAME=GENERATION", a.conditions, p.addCondition}, {"NAME=FILE", a.sources, p.addSource}} {
		for _, word := range kind.words {
			name, text, found := strings.Cut(word, "=")
			if !found || name == "" {
				return nil, exit.Usagef("commit", "%q: expected %s", word, kind.form)
			}
			if strings.Contains(name, "/") {
				return nil, exit.Usagef("commit", "%q contains a slash: all files must be directly in DIR", name)
			}
			file, err := p.fileNamed(name)
			if err != nil {
				return nil, err
			}
			if err := kind.apply(file, text); err != nil {
				return nil, err
			}
		}
	}
	return &p.commitRequest, nil
}

// A commitParser collects each file's new value and --if condition from the command line.
type commitParser struct {
	commitRequest
	dir       string
	fileNames map[string]string // by NAME; a key and its file's name mean the same file
	positions map[string]int    // index into files, by file name
	stdin     *os.File          // nil once it has been consumed
	bytesLeft int64             // remaining size limit for --file values
}

func (p *commitParser) fileNamed(argument string) (*ioc.FileUpdate, error) {
	if _, ok := p.fileNames[argument]; !ok {
		name, err := fileNameIn(p.dir, argument)
		if err != nil {
			return nil, err
		}
		p.fileNames[argument] = name
	}

	name := p.fileNames[argument]
	if _, ok := p.positions[name]; !ok {
		p.positions[name] = len(p.files)
		p.files = append(p.files, ioc.FileUpdate{Name: name})
	}
	return &p.files[p.positions[name]], nil
}

func (p *commitParser) addValue(f *ioc.FileUpdate, value string) error {
	if f.SetsValue {
		return exit.Usagef("commit", "%q has two values: pass only one", f.Name)
	}
	f.SetsValue, f.Value = true, []byte(value)
	return nil
}

func (p *commitParser) addCondition(f *ioc.FileUpdate, generation string) (err error) {
	if f.ChecksGeneration {
		return exit.Usagef("commit", "%q has two conditions: pass only one", f.Name)
	}
	f.Generation, err = strconv.ParseUint(generation, 10, 64)
	if err != nil {
		return exit.Usagef("commit", "--if %q: the generation must be a whole number, 0 or more", f.Name+"="+generation)
	}
	f.ChecksGeneration = true
	return nil
}

func (p *commitParser) addSource(f *ioc.FileUpdate, path string) error {
	if path == "-" && p.stdin == nil {
		return exit.Usagef("commit", "only one value can come from standard input")
	}
	value, source, err := p.readSource(path)
	if err != nil {
		return &exit.Error{Op: "commit", What: "--file: " + err.Error(), Do: "pass a readable file", Code: exit.NoInput}
	}
	p.sources[f.Name] = source
	p.bytesLeft -= int64(len(value))
	return p.addValue(f, string(value))
}

// readSource reads the file at path, or standard input for "-". It reads at most one byte more than
// the commit size limit, which is enough for the commit to be rejected as too large.
func (p *commitParser) readSource(path string) ([]byte, fs.FileInfo, error) {
	source := p.stdin
	if path == "-" {
		p.stdin = nil
	} else {
		file, err := os.Open(path)
		if err != nil {
			return nil, nil, err
		}
		defer file.Close()
		source = file
	}
	info, err := source.Stat()
	if err != nil {
		return nil, nil, err
	}
	value, err := io.ReadAll(io.LimitReader(source, p.bytesLeft+1))
	return value, info, err
}
