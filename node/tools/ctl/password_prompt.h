// SPDX-License-Identifier: Apache-2.0
// Reads a password from a file or, without showing it, from a terminal.
#pragma once
#include <jansson.h>
#include <stdio.h>

// Gives the next line without its end. Returns NULL if there is none (`is_empty`) or it is not UTF-8 text.
json_t *password_prompt(FILE *from, bool *is_empty);
// The same with another question than "Password: ".
json_t *password_prompt_as(FILE *from, const char *question, bool *is_empty);
