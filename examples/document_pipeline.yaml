kind: Workflow
name: index-document
version: "1"
description: Splits a document into pages, counts the words of 100 at a time, and adds them up.

start:
  run: "@actions/split"
  transitions: {success: count, failure: flo.Failed}

steps:
  count:
    run: "@actions/count_words"
    for_each: $.steps.start.output
    concurrency: 100
    transitions: {success: summarize, failure: flo.Failed}
  summarize:
    run: "@actions/summarize"
    input_mapping: $.steps.count.output
    transitions: {success: flo.Completed, failure: flo.Failed}

output: $.steps.summarize.output
