# Turns a page of the manual into a man page, so that each text is written once and installing needs only awk.
# It knows headings, paragraphs, lists, fenced code, tables, `code` and links.
# Variables: name, section, summary, version.

function escaped(text,    parts, count, i, out) {
    count = split(text, parts, "\\")
    out = parts[1]
    for (i = 2; i <= count; i++) out = out "\\e" parts[i]
    gsub(/-/, "\\-", out)
    return (out ~ /^[.']/ ? "\\&" : "") out
}

function inline(text,    label) {
    while (match(text, /\[[^]]+\]\([^)]+\)/)) {
        label = substr(text, RSTART + 1, index(substr(text, RSTART), "](") - 2)
        text = substr(text, 1, RSTART - 1) label substr(text, RSTART + RLENGTH)
    }
    text = escaped(text)
    while (match(text, /`[^`]+`/)) {
        text = substr(text, 1, RSTART - 1) "\\fB" substr(text, RSTART + 1, RLENGTH - 2) "\\fR" substr(text, RSTART + RLENGTH)
    }
    return text
}

# The first cell is the tag. With more than two columns, the middle ones are labelled by their headings.
function table_row(line,    cells, count, i) {
    gsub(/\\\|/, "\001", line)
    count = split(line, cells, / *\| */) - 1
    for (i = 2; i <= count; i++) gsub(/\001/, "|", cells[i])
    if (!in_table) {
        for (i = 2; i <= count; i++) heading[i] = cells[i]
        in_table = 1
    } else if (line !~ /^\|[-|: ]+$/) {
        print ".TP\n" inline(cells[2]) "\n" inline(cells[count])
        for (i = 3; i < count; i++) if (cells[i] != "") print ".br\n" heading[i] ": " inline(cells[i])
    }
}

function begin_block() {
    if (needs_paragraph) print ".PP"
    needs_paragraph = 0
}

BEGIN {
    print ".TH " toupper(name) " " section " \"\" \"Warren " version "\"\n.SH NAME\n" name " \\- " summary
}
/^```/ { if (!in_code) begin_block(); print in_code ? ".fi\n.RE" : ".RS 4\n.nf"; in_code = !in_code; next }
in_code { print escaped($0); next }
/^<!--/ { next }
/^\|/ { after_heading = 0; table_row($0); next }
{ in_table = 0 }
/^$/ { needs_paragraph = !after_heading; next }
/^#/ {
    level = length($1)
    sub(/^#+ /, "")
    gsub(/`/, "")
    print level == 1 ? ".SH DESCRIPTION" : level == 2 ? ".SH " escaped(toupper($0)) : ".SS " escaped($0)
    after_heading = 1
    needs_paragraph = 0
    next
}
{ after_heading = 0 }
/^(-|[0-9]+\.) / { print ".IP " ($1 == "-" ? "\\(bu" : $1) " 3"; sub(/^[^ ]+ /, ""); needs_paragraph = 0 }
{ begin_block(); sub(/^ +/, ""); print inline($0) }
