-- A backup has no users, so these are created before it is made, and before it is restored.
CREATE ROLE clerk;
CREATE ROLE auditor;
GRANT clerk, auditor TO demo;
